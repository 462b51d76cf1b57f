//! `tls-metrics`.

use idem_testsuite::certificates::{Authority, EXPIRES_AT};
use idem_testsuite::nodes::{self, Node};
use idem_testsuite::testdir::TestDir;
use idem_testsuite::wait::{TIMEOUT, wait_until};
use idem_transport::{ClientAuth, Stream, Tls, TlsFiles};

use super::probe::{Probe, exchange, options, with_certificate};

#[test]
fn only_a_client_with_a_certificate_gets_metrics() {
    let dir = TestDir::new("metrics-https", 1);
    let identity = Authority::new(dir.path(), "ca").issue("node");
    let node = Node::primary(with_certificate(&identity).option("tls-metrics", "yes"));
    let probe = Probe::of(&node);
    let scrape = |tls: Tls| {
        let stream = Stream::connect(probe.connect()?, Some(&tls), "localhost", TIMEOUT)?;
        exchange(stream, "GET /metrics HTTP/1.1\r\n\r\n")
    };
    let text = scrape(identity.tls()).unwrap();
    assert!(
        text.contains(&format!("expiry_timestamp_seconds {EXPIRES_AT}\n")),
        "{text}"
    );

    let anonymous = TlsFiles {
        ca: Some(identity.ca),
        ..TlsFiles::default()
    };
    scrape(Tls::load(anonymous, ClientAuth::Off).unwrap()).unwrap_err();
    assert!(!probe.get("/metrics").starts_with("200"));
    wait_until("the log has one line for each failure", || {
        node.server()
            .stderr()
            .matches("TLS handshake failed on the metrics port")
            .count()
            == 2
    });
}

#[test]
fn tls_metrics_needs_a_port_and_a_certificate() {
    for (options, expected) in [
        (nodes::options(), "needs metrics-port"),
        (options(), "needs tls-cert-file"),
    ] {
        let failure = Node::new("refused", options.option("tls-metrics", "yes")).refused_start();
        assert!(
            failure.code() == 64 && failure.stderr.contains(expected),
            "{failure:?}"
        );
    }
}
