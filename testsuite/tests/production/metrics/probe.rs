//! Requests to a metrics port.

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};

use idem_testsuite::certificates::Identity;
use idem_testsuite::nodes::{self, Node};
use idem_testsuite::process::IdemdOptions;
use idem_testsuite::wait::{TIMEOUT, wait_until};

pub(super) fn options() -> IdemdOptions {
    nodes::options().option("metrics-port", "0")
}

pub(super) fn with_certificate(identity: &Identity) -> IdemdOptions {
    options()
        .option("tls-cert-file", &identity.cert)
        .option("tls-key-file", &identity.key)
        .option("tls-ca-cert-file", &identity.ca)
}

/// Returns the status code, a space and the body.
pub(super) fn exchange(mut stream: impl Read + Write, request: &str) -> io::Result<String> {
    stream.write_all(request.as_bytes())?;
    let mut response = String::new();
    // A reset follows the response if the server has not read the whole request.
    let read = stream.read_to_string(&mut response);
    match response.split_once("\r\n\r\n") {
        Some((head, body)) => Ok(format!("{} {body}", &head[9..12])),
        None => read.and(Err(io::Error::other(response))),
    }
}

/// The values by `name{labels}`.
pub(super) fn parse(text: &str) -> BTreeMap<String, f64> {
    let mut values = BTreeMap::new();
    for line in text.lines().filter(|line| !line.starts_with('#')) {
        let (series, value) = line.rsplit_once(' ').expect("a series has a value");
        let old = values.insert(series.to_owned(), value.parse().expect("a value is a number"));
        assert_eq!(old, None, "{series} occurs twice");
    }
    values
}

#[derive(Clone, Copy)]
pub(super) struct Probe(pub(super) SocketAddr);

impl Probe {
    pub(super) fn of(node: &Node) -> Probe {
        Probe(
            node.server()
                .ready()
                .metrics
                .expect("the ready line has the port"),
        )
    }

    pub(super) fn connect(self) -> io::Result<TcpStream> {
        let stream = TcpStream::connect(self.0)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        Ok(stream)
    }

    /// Returns the result of [`exchange`], or the text of its error.
    pub(super) fn send(self, request: &str) -> String {
        let response = self.connect().and_then(|stream| exchange(stream, request));
        response.unwrap_or_else(|error| error.to_string())
    }

    pub(super) fn get(self, path: &str) -> String {
        self.send(&format!("GET {path} HTTP/1.1\r\nHost: idemd\r\n\r\n"))
    }

    #[track_caller]
    pub(super) fn wait_for(self, path: &str, prefix: &str) {
        wait_until(&format!("{path} returns `{prefix}`"), || {
            self.get(path).starts_with(prefix)
        });
    }

    #[track_caller]
    pub(super) fn text(self) -> String {
        let response = self.get("/metrics");
        response.strip_prefix("200 ").expect(&response).to_owned()
    }

    #[track_caller]
    pub(super) fn value(self, series: &str) -> f64 {
        *parse(&self.text()).get(series).expect(series)
    }

    #[track_caller]
    pub(super) fn wait_for_value(self, series: &str, is_expected: impl Fn(f64) -> bool) {
        wait_until(&format!("{series} has the expected value"), || {
            parse(&self.text())
                .get(series)
                .is_some_and(|value| is_expected(*value))
        });
    }
}
