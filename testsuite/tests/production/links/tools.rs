//! `walctl fetch` with users and TLS.

use std::fs;
use std::process::Command;

use idem_testsuite::nodes::{Node, assert_same_directories};
use idem_testsuite::process::{binaries, program};
use idem_testsuite::site::Site;

#[test]
fn fetch_needs_a_certificate_and_the_replica_user() {
    let site = Site::create();
    let (primary, home) = (Node::primary(site.options()), site.dir.path());
    fs::write(home.join("password"), "CHANGE-replica\r\n").unwrap();
    let tls = "--tls --cacert ca.crt --cert node.crt --key node.key";
    for (tls, login, password, code, words) in [
        (tls, "--user replica", "", 1, "needs a password"),
        (tls, "--password-file missing", "", 1, "missing: "),
        ("--cacert ca.crt", "", "", 64, "--tls"),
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
        command
            .current_dir(home)
            .env("REDISCLI_AUTH", password)
            .args(line.split_whitespace());
        let output = program::run(&mut command, b"");
        let stderr = output.stderr;
        assert_eq!(output.code, Some(code), "{line}: {stderr}");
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
