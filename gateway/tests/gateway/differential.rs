//! curl sends each generated request to a real backend twice: directly, and through the gateway. The backend must see
//! the same, and curl must get the same, except for the differences that the guide lists.

use std::net::SocketAddr;
use std::process::Command;

use idem_harness::env::quick_or_long;
use idem_harness::process::program;
use idem_harness::require;
use idem_harness::rng::{Rng, seed};
use idem_harness::site::Site;
use serde_json::Value;

use crate::backend::Backend;
use crate::proxies::{Kind, Proxy};
use crate::support::{Gateway, store};
use crate::tls::tls_flags;
use idem_harness::http::Message;

/// The headers that may differ in any message, and those that may also differ in a covered one.
const CHANGED: &str = "Connection Keep-Alive Content-Length Transfer-Encoding Expect Date X-Forwarded-For X-Forwarded-Host X-Forwarded-Proto";
const CHANGED_IF_COVERED: &str = "Idempotency-Key Idempotency-Operation Accept-Encoding Content-Encoding";

#[test]
fn the_guide_lists_each_header_that_may_differ() {
    let (_, section) = include_str!("../../../docs/guides/gateway.md")
        .split_once("## What the gateway changes")
        .unwrap();
    for name in CHANGED.split(' ').chain(CHANGED_IF_COVERED.split(' ')) {
        assert!(section.contains(&format!("`{name}")), "{name}");
    }
}

#[test]
#[ignore = "needs curl and gateway/tests/backends/install"]
fn before_go() {
    compare("go", None, 1);
}

#[test]
#[ignore = "needs curl and gateway/tests/backends/install"]
fn before_django() {
    compare("django", None, 2);
}

#[test]
#[ignore = "needs curl and gateway/tests/backends/install"]
fn before_caddy() {
    compare("go", Some(Kind::BufferingCaddy), 3);
}

#[test]
#[ignore = "needs curl and gateway/tests/backends/install"]
fn before_nginx() {
    compare("go", Some(Kind::Nginx), 4);
}

#[derive(Debug)]
struct Case {
    flags: Vec<String>,
    target: String,
    version: &'static str,
    body_bytes: usize,
    is_covered: bool,
    /// A retry must be a replay.
    is_stored: bool,
}

/// What one side has seen of one request or response.
type Seen = (String, Vec<(String, String)>, String);

impl Case {
    fn generate(rng: &mut Rng, key: u64) -> Case {
        let method = rng.pick(&[
            "POST", "POST", "POST", "PUT", "PATCH", "DELETE", "GET", "HEAD", "OPTIONS",
        ]);
        let version = rng.pick(&["--http1.0", "--http1.1", "--http1.1", "--http2"]);
        let (has_key, has_body) = (rng.chance(80), method != "HEAD" && rng.chance(80));
        let is_chunked = has_body && version != "--http1.0" && rng.chance(40);
        let mut flags = vec![if method == "HEAD" {
            "-I".to_owned()
        } else {
            format!("-X{method}")
        }];
        for (is_sent, flag) in [
            (has_key, &*format!("-HIdempotency-Key: {key}")),
            (has_body, "--data-binary"),
            (has_body, "@-"),
            (is_chunked, "-HTransfer-Encoding: chunked"),
            (
                // curl 7.88 can hang after `Expect` with chunks, also without the gateway.
                has_body && !is_chunked && version == "--http1.1" && rng.chance(30),
                "-HExpect: 100-continue",
            ),
            (
                rng.chance(50),
                rng.pick(&["-HAccept-Encoding: gzip, br", "-HAccept-Encoding: identity"]),
            ),
            (rng.chance(30), "-bsession=1; theme=dark"),
            (rng.chance(30), "-HX-Empty;"),
            (rng.chance(30), "-HX-Twice: a"),
            (rng.chance(30), "-HX-Twice: b"),
            (rng.chance(20), "-HX-HTTP-Method-Override: PUT"),
            (rng.chance(20), "-HContent-Type:"),
        ] {
            flags.extend(is_sent.then(|| flag.to_owned()));
        }
        let redirect = rng.pick(&[0, 0, 0, 0, 307, 308, 303]);
        // A client follows a 303 with GET. curl does so only without -X, and would keep `Transfer-Encoding`.
        let redirect = if redirect == 303 && !(method == "POST" && has_body && !is_chunked) {
            0
        } else {
            redirect
        };
        flags.retain(|flag| redirect != 303 || flag != "-XPOST");
        let status = rng.pick(&[200, 201, 201, 204, 400, 401, 404, 409, 429, 500, 503]);
        let target = format!(
            "/echo{}?redirect={redirect}&status={status}&bytes={}&cookies={}&chunked={}&gzip={}&{}",
            if redirect == 0 { "" } else { "/moved" },
            rng.pick(&[0, 1, 5000, 65_536]),
            rng.pick(&[0, 1, 3, 120]),
            rng.below(2),
            rng.pick(&["", "asked", "unless-refused", "always"]),
            rng.pick(&["", "a=%2F%20+b", "a[]=1&a[]=2", "a={|}^"]),
        );
        let is_covered = has_key && !["GET", "HEAD", "OPTIONS"].contains(&method);
        Case {
            flags,
            target,
            version,
            body_bytes: if has_body {
                rng.pick(&[0, 0, 1, 3000, 65_536])
            } else {
                0
            },
            is_covered,
            is_stored: is_covered && redirect != 303 && ![401, 429, 500, 503].contains(&status),
        }
    }

    /// Returns the heads of all responses, and the last body after decompression.
    fn send(&self, origin: &str) -> (Vec<Message>, String) {
        // The backends speak HTTP/1, so curl uses HTTP/2 only over TLS.
        let version = if self.version == "--http2" && origin.starts_with("http:") {
            "--http1.1"
        } else {
            self.version
        };
        let mut curl = Command::new("curl");
        curl.args(["-qsSkgiLm20", "--noproxy", "*", "--compressed", "-b", "", version]);
        curl.args([
            "-HHost: shop.example",
            "-HAuthorization: Bearer ada",
            "-HX-User: ada",
        ]);
        if !self
            .flags
            .iter()
            .any(|flag| flag.starts_with("-HAccept-Encoding"))
        {
            curl.arg("-HAccept-Encoding:");
        }
        let body = Vec::from_iter((0..=255).cycle().take(self.body_bytes));
        let output = program::run(
            curl.args(&self.flags).arg(format!("{origin}{}", self.target)),
            &body,
        );
        assert_eq!(output.code, Some(0), "{origin} {self:?}: {}", output.stderr);
        let (heads, body) = output.stdout.rsplit_once("\r\n\r\n").unwrap();
        let heads = heads.split("\r\n\r\n").map(|head| {
            let headers = head.lines().filter_map(|line| line.split_once(':'));
            Message {
                start: format!("HTTP/1.1 {}", head.split(' ').nth(1).unwrap()),
                headers: headers
                    .map(|(name, value)| (name.to_lowercase(), value.trim().to_owned()))
                    .collect(),
                body: String::new(),
            }
        });
        (
            heads.filter(|head| head.status() != 100).collect(),
            body.to_owned(),
        )
    }

    /// The requests that the backend got, then the responses that curl got.
    fn comparable(&self, requests: &[Value], (heads, body): &(Vec<Message>, String)) -> Vec<Seen> {
        let only_if_covered = CHANGED_IF_COVERED.split(' ').filter(|_| self.is_covered);
        let changed = Vec::from_iter(CHANGED.split(' ').chain(only_if_covered).map(str::to_lowercase));
        let unchanged = |mut headers: Vec<(String, String)>| {
            headers.retain(|(name, _)| !changed.contains(name));
            // The order matters only among the values of one name.
            headers.sort_by(|a, b| a.0.cmp(&b.0));
            headers
        };
        let requests = requests.iter().map(|request| {
            let headers = request["headers"].as_object().unwrap();
            // Without either header, a server may reply 411.
            let has_length = ["content-length", "transfer-encoding"]
                .iter()
                .any(|name| headers.contains_key(*name));
            let needs_length = self.flags.iter().any(|flag| flag == "@-")
                && request["method"].as_str().unwrap().starts_with('P');
            assert!(has_length || !needs_length, "{self:?}: {headers:?}");
            let headers = headers
                .iter()
                .map(|(name, value)| (name.clone(), value.to_string()));
            (
                format!("{} {}", request["method"], request["uri"]),
                unchanged(headers.collect()),
                request["body"].to_string(),
            )
        });
        let responses = heads
            .iter()
            .map(|head| (head.start.clone(), unchanged(head.headers.clone()), body.clone()));
        requests.chain(responses).collect()
    }
}

fn compare(name: &str, proxy: Option<Kind>, default_seed: u64) {
    require::program("curl");
    let backend = Backend::start(name);
    let proxy = proxy.map(|kind| Proxy::start(kind, backend.address));
    let upstream: SocketAddr = proxy.as_ref().map_or(backend.address, |proxy| proxy.address);
    let (store, site, seed) = (store(), Site::create(), seed(default_seed));
    let gateways = [
        format!("auth-url=http://{upstream}/whoami"),
        "header=X-User --trusted-proxies 127.0.0.1".to_owned(),
    ]
    .map(|source| {
        Gateway::start(
            &store,
            upstream,
            &format!("--require-key no --principal {source} {}", tls_flags(&site)),
        )
    });
    for index in 0..quick_or_long(40, 200) {
        let mut rng = Rng::new(seed).part(index);
        let case = Case::generate(&mut rng, index);
        let gateway = format!("https://{}", gateways[rng.index(gateways.len())].address);
        let (direct, seen_directly) = (case.send(&format!("http://{upstream}")), backend.take_seen());
        let (first, seen) = (case.send(&gateway), backend.take_seen());
        let context = format!("IDEM_SEED={seed}, case {index}: {case:?}");
        let (expected, found) = (
            case.comparable(&seen_directly, &direct),
            case.comparable(&seen, &first),
        );
        assert_eq!(
            (seen.len(), found.len()),
            (seen_directly.len(), expected.len()),
            "{context}"
        );
        for (expected, found) in expected.iter().zip(&found) {
            assert_eq!((&found.0, &found.1), (&expected.0, &expected.1), "{context}");
            assert!(
                found.2 == expected.2,
                "the body of {} has {} bytes through the gateway, and {} other bytes without it: {context}",
                found.0,
                found.2.len(),
                expected.2.len()
            );
        }
        if case.is_stored {
            let (heads, body) = case.send(&gateway);
            assert!(
                heads.iter().all(Message::is_replay) && backend.take_seen().is_empty(),
                "{context}"
            );
            assert!(body == first.1, "{context}");
            let stored = |head: &Message| (head.status(), head.header("location"));
            assert!(
                heads.iter().map(stored).eq(first.0.iter().map(stored)),
                "{context}"
            );
        }
    }
}
