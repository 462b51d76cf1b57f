//! Runs the `sh` block of `docs/runbook.md`, which resolves abandoned operations, against a real server.

use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use idem_testsuite::clients::Library;
use idem_testsuite::process::{Client, Idemd, IdemdOptions, binaries};
use idem_testsuite::require::skip;
use idem_testsuite::testdir::TestDir;
use idem_testsuite::wait::{assert_fast, wait_until};

use super::program;

const TEST: &str = "the_runbook_script_clears_66_abandoned_operations_in_seconds";
const FINGERPRINT: &[u8] = b"\xff\0 \\x41";
const OWNER: &[u8] = b"dead\r\n\"worker";
const HOUR_MS: &[u8] = b"3600000";
const ODD_SUFFIXES: [&[u8]; 6] = [
    b"",
    b" a 'b' \"c\" *",
    b"\0\xff\xfe\r\n",
    b"\\x41\\n\\",
    b"$(exit 1); --help",
    "é\u{85}\u{2028}\u{202e}😀".as_bytes(),
];

/// The first line of a key selects the answer. The rest of the key is the result, which proves that no byte changed.
const PROVIDER: &str = r#"#!/bin/sh
read -r kind
case "$IDEM_DB $kind" in
"3 charged") echo done; exec cat ;;
"3 crash") echo not-done; exit 1 ;;
"3 silent") ;;
*) echo not-done ;;
esac
"#;

fn begin(client: &mut Client, key: &[u8], hold_ms: &[u8]) -> Vec<Vec<u8>> {
    let reply = client
        .call(&[
            b"IDEM",
            key,
            b"BEGIN",
            FINGERPRINT,
            OWNER,
            HOUR_MS,
            b"HOLD",
            hold_ms,
        ])
        .unwrap();
    let items = reply.as_items().unwrap().iter();
    items.map(|item| item.as_bytes().unwrap().to_vec()).collect()
}

fn abandon(client: &mut Client, key: &[u8]) {
    wait_until("the hold has ended", || {
        begin(client, key, b"1")[0] == b"abandoned"
    });
}

/// Installs the script and the provider in `home`, and returns the runbook's command line for this server.
fn install(home: &Path, data: &Path, port: u16) -> String {
    let docs = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs");
    symlink(&docs, home.join("docs")).unwrap();
    fs::write(home.join("ask-provider"), PROVIDER).unwrap();
    fs::set_permissions(home.join("ask-provider"), Permissions::from_mode(0o755)).unwrap();
    let page = fs::read_to_string(docs.join("runbook.md")).unwrap();
    let blocks: Vec<_> = page.split("```sh\n").skip(1).collect();
    assert_eq!(blocks.len(), 1, "only one `sh` block has a test");
    let (line, _) = blocks[0].split_once("```").unwrap();
    line.replace("6379", &port.to_string())
        .replace("walctl", &format!("'{}'", binaries::walctl().display()))
        .replace("/var/lib/idemd", &format!("'{}'", data.display()))
}

fn check(home: &Path, line: &str, code: i32, summary: &str) {
    let python = Library::RedisPy.interpreter();
    let mut shell = Command::new("sh");
    shell.envs(python.get_envs().map(|(name, value)| (name, value.unwrap())));
    let output = program::run(shell.current_dir(home).args(["-c", line]), b"");
    assert_eq!(
        (output.code, output.stdout.lines().last()),
        (Some(code), Some(summary)),
        "{output:?}"
    );
}

#[test]
fn the_runbook_script_clears_66_abandoned_operations_in_seconds() {
    if let Some(reason) = Library::RedisPy.missing() {
        return skip(TEST, &reason);
    }
    let dir = TestDir::new("resolve-abandoned", 1);
    let data = dir.data();
    let server = Idemd::start(&data, &IdemdOptions::default());
    let home = data.parent().unwrap();
    let cautious = install(home, &data, server.address().port());
    let line = cautious.replace("--prefix", "--abort --raw --prefix");
    let client = &mut server.client();
    client.ask("SELECT 3");
    let ids: Vec<_> = (0..33)
        .map(|n| [n.to_string().as_bytes(), ODD_SUFFIXES[n % 6]].concat())
        .collect();
    let key = |kind: &str, id: &[u8]| [b"order:", kind.as_bytes(), b"\n", id].concat();
    for id in &ids {
        begin(client, &key("charged", id), b"1");
        begin(client, &key("failed", id), b"1");
    }
    // The script must leave these three alone.
    client.ask("IDEM order:without-hold BEGIN f o 3600000");
    begin(client, b"order:running", HOUR_MS);
    abandon(client, b"other-prefix");
    assert_eq!(
        (client.info("idem_pending_records"), client.info("idem_abandoned")),
        (69, 1)
    );

    let started = Instant::now();
    check(home, &line, 0, "68 pending, 66 abandoned, 0 unresolved");
    let elapsed = started.elapsed();
    println!("resolved 66 operations in {elapsed:?}");
    assert_fast("the script", elapsed, Duration::from_secs(15));
    assert_eq!(client.info("idem_pending_records"), 3);
    for id in &ids {
        assert_eq!(
            begin(client, &key("charged", id), HOUR_MS),
            [b"completed", &id[..]]
        );
        assert_eq!(begin(client, &key("failed", id), HOUR_MS), [b"acquired"]);
    }

    // An ABORT needs both the option and a clear answer. A result must be JSON by default.
    for kind in ["crash", "silent", "failed", "charged"] {
        abandon(client, &key(kind, b"receipt 43"));
    }
    abandon(client, &key("charged", b"\"receipt 44\""));
    check(home, &cautious, 1, "40 pending, 5 abandoned, 4 unresolved");
    check(home, &line, 1, "39 pending, 4 abandoned, 2 unresolved");
    assert_eq!(client.info("idem_aborted"), 34);
}
