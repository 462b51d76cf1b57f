//! A backup in a network that has only IPv6.

use std::net::Ipv6Addr;

use idem_testsuite::http::{Connection, Message};
use idem_testsuite::nodes::reserve_port;
use idem_testsuite::testdir::TestDir;
use idem_testsuite::wait::wait_until;

use super::fetch::Fetch;

#[test]
#[ignore = "needs IPv6"]
fn gate_the_probes_of_a_backup_answer_over_ipv6() {
    let (dir, (_reserved, address)) = (TestDir::new("backup", 1), reserve_port());
    let flags = format!("--metrics-port {}", address.port());
    let primary = (Ipv6Addr::LOCALHOST, 1).into();
    let _fetch = Fetch::start(&[primary], &dir.path().join("backup"), &flags);
    let probe = Message::post("/healthz", "", "").method("GET");
    wait_until("the probe succeeds", || {
        Connection::open((Ipv6Addr::LOCALHOST, address.port()).into())
            .is_ok_and(|mut connection| connection.call(&probe).unwrap().status() == 200)
    });
}
