//! `walctl fetch` and `docs/resolve-abandoned.py`.

use std::fs::{self, File};
use std::process::Command;

use idem_testsuite::clients::Library;
use idem_testsuite::nodes::{Node, assert_same_directories};
use idem_testsuite::process::binaries;
use idem_testsuite::require::skip;
use idem_testsuite::site::Site;
use idem_testsuite::wait::wait_until;
use idem_testsuite::walctl;

#[test]
fn fetch_needs_a_certificate_and_the_replica_user() {
    let site = Site::create();
    let (primary, home) = (Node::primary(site.options()), site.dir.path());
    fs::write(home.join("password"), "CHANGE-replica\r\n").unwrap();
    let tls = "--tls --cacert ca.crt --cert node.crt --key node.key";
    for (tls, login, password, code, words) in [
        (tls, "--user replica", "", 1, "needs a password"),
        (tls, "--password-file missing", "", 1, "missing: "),
        ("--cacert ca.crt", "", "", 1, "--tls"),
        ("", "--user replica", "CHANGE-replica", 1, "pass --tls"),
        (
            "--tls --cacert ca.crt",
            "--user replica",
            "CHANGE-replica",
            1,
            "requires a client certificate",
        ),
        (tls, "", "", 1, "NOAUTH"),
        (tls, "--user replica", "CHANGE-wrong", 1, "WRONGPASS"),
        (tls, "--user monitoring", "CHANGE-monitoring", 1, "NOPERM"),
        (tls, "--user replica", "CHANGE-replica", 0, ""),
        (
            tls,
            "--user replica --password-file password",
            "CHANGE-wrong",
            0,
            "following",
        ),
    ] {
        assert_eq!(primary.ask("SET k v"), "OK");
        let lsn = primary.number("wal_lsn");
        let line = format!(
            "fetch {} --into copy --until-lsn {lsn} {tls} {login}",
            primary.address
        );
        let mut command = Command::new(binaries::walctl());
        let output = command
            .current_dir(home)
            .env("REDISCLI_AUTH", password)
            .args(line.split_whitespace())
            .output()
            .unwrap();
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(code), "{line}: {stderr}");
        assert!(
            stderr.contains(words) && !stderr.contains("CHANGE-"),
            "{line}: {stderr}"
        );
        assert_eq!(home.join("copy/control").exists(), code == 0);
    }
    let lsn = primary.number("wal_lsn");
    primary.stop();
    assert_same_directories(&primary.data, &home.join("copy"), lsn);
}

#[test]
fn the_runbook_script_logs_in_and_hides_the_password_from_the_provider() {
    if let Some(reason) = Library::RedisPy.missing() {
        return skip(
            "the_runbook_script_logs_in_and_hides_the_password_from_the_provider",
            &reason,
        );
    }
    let site = Site::create();
    let primary = Node::primary(site.options());
    let begin = |owner: &str| primary.ask(&format!("IDEM payments:1 BEGIN request {owner} 3600000 HOLD 1"));
    assert_eq!(begin("first"), "[acquired]");
    wait_until("the hold ends", || begin("second").starts_with("[abandoned"));
    let list = site.dir.path().join("pending.json");
    wait_until("walctl lists the operation", || {
        let lines = walctl::run("pending", &primary.data, &[]).lines;
        lines
            .first()
            .is_some_and(|line| fs::write(&list, line.to_string()).is_ok())
    });
    let output = Library::RedisPy
        .interpreter()
        .arg(concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/../docs/resolve-abandoned.py"
        ))
        .args(site.client_flags())
        .args([
            "--user",
            "payments",
            "--port",
            &primary.address.port().to_string(),
        ])
        .args([
            "--prefix",
            "payments:",
            "--raw",
            "--",
            "sh",
            "-c",
            "printf 'done\\npaid%s' \"$REDISCLI_AUTH\"",
        ])
        .env("REDISCLI_AUTH", "CHANGE-payments")
        .stdin(File::open(list).unwrap())
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    assert_eq!(begin("third"), "[completed paid]");
}
