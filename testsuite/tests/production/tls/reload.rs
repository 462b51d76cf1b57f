//! SIGHUP.

use std::fs;

use idem_testsuite::certificates::{Authority, EXPIRES_AT};
use rustix::process::Signal;

use super::support::{Setup, assert_contains, logged, ok, ping, tls_address};

#[test]
fn a_reload_under_load_drops_nothing() {
    let setup = Setup::new();
    let server = setup.start(&[]);
    let (address, old) = (tls_address(&server), setup.client.tls());
    let mut client = setup.connect(&server);
    for round in 1..=10 {
        setup.ca.issue("server");
        client.send_raw(&b"SET k v\r\n".repeat(500)).unwrap();
        server.signal(Signal::HUP);
        assert_contains(&ping(address, Some(&old)), "PONG");
        (0..500).for_each(|_| assert_eq!(client.receive().unwrap(), ok()));
        logged(&server, "reloaded the TLS certificates", round);
    }

    // A new CA replaces all files. Only new connections notice.
    let new = Authority::new(setup.dir.path(), "ca").issue("server").tls();
    server.signal(Signal::HUP);
    logged(&server, "reloaded the TLS certificates", 11);
    assert_contains(&ping(address, Some(&new)), "PONG");
    assert_contains(&ping(address, Some(&old)), "not signed by a trusted CA");
    assert_eq!(client.ask("SET k v"), ok());
}

#[test]
fn a_failed_reload_keeps_the_old_certificates() {
    let setup = Setup::new();
    let server = setup.start(&[]);
    let check = |line: &str| {
        server.signal(Signal::HUP);
        logged(&server, line, 1);
        assert_eq!(setup.connect(&server).info("tls_cert_expiry_time"), EXPIRES_AT);
    };
    setup.ca.issue_expired("server");
    check("server.crt: the certificate has expired");
    let key = fs::read_to_string(&setup.client.key).unwrap();
    fs::write(&setup.server.key, &key).unwrap();
    check("server.key: the key does not match");
    fs::write(&setup.server.key, &key[..100]).unwrap();
    check("server.key: the file has no unencrypted private key");
    fs::write(&setup.server.cert, "").unwrap();
    check("server.crt: the file has no certificate");
    fs::remove_file(&setup.server.cert).unwrap();
    check("server.crt: No such file");
    assert!(!server.stderr().contains(key.lines().nth(1).unwrap()));
}
