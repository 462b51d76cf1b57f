//! The addresses on which a backup serves its metrics.

use std::net::Ipv6Addr;

use idem_testsuite::http::{Connection, Message};
use idem_testsuite::nodes::reserve_port;
use idem_testsuite::testdir::TestDir;
use idem_testsuite::wait::wait_until;

use super::fetch::Fetch;

/// Linux gives the machine all of 127.0.0.0/8, so 127.0.0.2 stands for another of its addresses.
#[test]
#[cfg(target_os = "linux")]
fn the_metrics_are_on_loopback_unless_the_flag_has_an_address() {
    let (_no_server, primary) = reserve_port();
    for (host, expected) in [
        ("", [true, false]),
        ("127.0.0.2:", [false, true]),
        ("[::]:", [true, true]),
    ] {
        let (dir, (_reserved, address)) = (TestDir::new("backup", 1), reserve_port());
        let flags = format!("--metrics-port {host}{}", address.port());
        let fetch = Fetch::start(&[primary], &dir.path().join("backup"), &flags);
        wait_until("walctl listens", || fetch.log().contains("serving metrics"));
        let answers = [1, 2].map(|last| Connection::open(([127, 0, 0, last], address.port()).into()).is_ok());
        assert_eq!(answers, expected, "{flags}");
    }
}

#[test]
#[ignore = "needs IPv6"]
fn gate_the_probes_of_a_backup_answer_over_ipv6() {
    let (dir, (_reserved, address)) = (TestDir::new("backup", 1), reserve_port());
    let flags = format!("--metrics-port [::]:{}", address.port());
    let primary = (Ipv6Addr::LOCALHOST, 1).into();
    let _fetch = Fetch::start(&[primary], &dir.path().join("backup"), &flags);
    let probe = Message::post("/healthz", "", "").method("GET");
    wait_until("the probe succeeds", || {
        Connection::open((Ipv6Addr::LOCALHOST, address.port()).into())
            .is_ok_and(|mut connection| connection.call(&probe).unwrap().status() == 200)
    });
}
