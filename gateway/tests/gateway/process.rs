//! Options, the metrics port and the shutdown.

use std::collections::BTreeMap;

use idem_harness::nodes::reserve_port;
use idem_harness::process::{StuckPipe, program};
use idem_harness::wait::{TIMEOUT, wait_until};
use rustix::process::Signal;

use crate::backend::{Scripted, response};
use crate::support::{Gateway, command, store};
use idem_harness::http::{Connection, Message};

#[track_caller]
fn assert_refused(flags: &str, code: i32, words: &str) {
    let output = program::run(&mut command(flags), b"");
    let error = output.stderr;
    assert!(
        output.code == Some(code) && error.contains(words),
        "{flags}: {error}"
    );
    assert!(!error.contains("Zq9x"), "{error}");
}

#[test]
fn an_invalid_option_is_named() {
    let valid = [
        "--upstream http://a",
        "--store redis://app:Zq9x@a",
        "--namespace n",
        "--principal auth-url=http://a",
        "--scope host",
    ];
    for (change, words) in [
        ("--principal", "--principal"),
        ("--namespace", "--namespace"),
        ("--scope", "--scope"),
        ("--deployment 12", "--deployment"),
        ("--cors-origins https://a/", "without a path"),
        ("--cors-origins https://a:443", "default port"),
        ("--cors-origins https://*.a", "wildcard"),
        ("--cors-origins null", "an origin such as"),
        ("--principal cookie=a", "auth-url=URL or header=NAME"),
        ("--principal header=X-User", "--trusted-proxies"),
        (
            "--scope header=X-Tenant --principal header=X-User --trusted-proxies ::1,[::2],[fd00::]/8",
            "needs --principal auth-url",
        ),
        ("--upstream http://app:Zq9x@a", "without a user"),
        ("--principal auth-url=http://app:Zq9x@a", "without a user"),
        ("--store redis://a redis://app:Zq9x@b", "unexpected argument"),
        ("--resolve-url http://a:99999/r?token=Zq9x", "--resolve-url"),
        ("--principal auth-url=ftp://a/Zq9x", "--principal"),
        ("--resolve-url a/r?token=Zq9x", "--resolve-url"),
        ("--principal auth-url=http://Zq9x:12/Kp2w@a", "without a user"),
        ("--resolve-url http://Zq9x:12#Kp2w@a", "without a user"),
        ("--upstream http://Zq9x:12#Kp2w@a", "without a user"),
        ("--principal header=http://app:Zq9x@a", "a header name"),
        ("--store redis://a,password=Zq9x", "invalid character"),
        ("--upstream a:1,password=Zq9x", "without a user"),
        ("--store redis://a?protocol=3?pass=Zq9x", "protocol"),
        ("--scope X-Tenant", "fixed=TEXT"),
        ("--skip /a?b", "without ?"),
        ("--upstream a:80", "http://HOST:PORT"),
        ("--upstream http://a:99999", "http://HOST:PORT"),
        ("--upstream http://a/api", "remove the path"),
        ("--store redis://app:Zq9x/Kp2w@a", "percent-encode"),
        ("--store redis://a --store redis://b", "--cluster-name"),
        ("--store redis://a/1 --store-shards", "only database 0"),
        ("--release-status 500", "may have taken effect"),
        ("--release-status 429,201", "may have taken effect"),
        (
            "--replay-headers Set-Cookie",
            "--replay-headers: replay_headers cannot store `set-cookie`",
        ),
        (
            "--max-request-bytes 0",
            "--max-request-bytes: max_request_bytes is 0, expected 1 to 1048576",
        ),
        ("--retention-ms 5 --hold-ms 6", "--hold-ms: hold is 6ms"),
        ("--response-timeout-ms 0", "--response-timeout-ms"),
        (
            "--created-at uuidv7 --keep-unresolved no",
            "--created-at excludes --keep-unresolved no",
        ),
        ("--created-at uuidv4", "expected uuidv7"),
        ("--repeat-for-ms 1000", "--repeat-for-ms needs --repeatable"),
        (
            "--repeatable --keep-unresolved no",
            "--repeatable excludes --keep-unresolved no",
        ),
        ("--allow-plaintext yes", "needs --encryption-key-file"),
        ("--key-prefix a{", "--key-prefix: key_prefix must"),
        ("--skip hooks", "a path such as"),
        ("--tls-cert-file a.pem", "--tls-key-file"),
    ] {
        let name = change.split(' ').next().unwrap();
        let is_changed = |flag: &str| change.split(' ').any(|word| flag.split(' ').next() == Some(word));
        let others = Vec::from_iter(valid.into_iter().filter(|flag| !is_changed(flag)));
        assert_refused(
            &format!(
                "{} {}",
                others.join(" "),
                if change == name { "" } else { change }
            ),
            64,
            words,
        );
    }
    let valid = valid.join(" ");
    for (flags, words) in [
        (
            "--encryption-key-file missing.json",
            "--encryption-key-file: the key file missing.json",
        ),
        ("--tls-cert-file a.pem --tls-key-file missing.pem", "a.pem"),
    ] {
        assert_refused(&format!("{valid} {flags}"), 2, words);
    }
    let file = tempfile::NamedTempFile::new().unwrap();
    let with_file = format!("{valid} --config {}", file.path().display());
    for (name, value) in [("max-request-bytes", 0), ("repeat-for-ms", 1000)] {
        std::fs::write(file.path(), "").unwrap();
        assert_refused(&format!("{with_file} --{name}={value}"), 64, name);
        std::fs::write(file.path(), format!("{name} = {value}")).unwrap();
        assert_refused(&with_file, 2, name);
    }
    for (text, words) in [
        ("\nstore = \"redis://app:Zq9x@a", "line 2"),
        ("listen_on = 1", "`listen_on` is not an option"),
        ("[skip]", "`skip` must be"),
    ] {
        std::fs::write(file.path(), text).unwrap();
        assert_refused(&format!("--config {}", file.path().display()), 2, words);
    }
    std::fs::write(file.path(), r#"{"keys": {"a": "Zq9x"}}"#).unwrap();
    let flags = format!("{valid} --encryption-key-file {}", file.path().display());
    assert_refused(&flags, 2, "64 hexadecimal digits");
}

/// Each option of a mistake moves into the file in turn.
#[test]
fn an_error_names_the_line_of_its_option_or_else_blames_the_command_line() {
    let valid = [
        "upstream=http://a",
        "store=redis://a",
        "namespace=n",
        "principal=auth-url=http://a",
        "scope=host",
    ];
    let file = tempfile::NamedTempFile::new().unwrap();
    let path = file.path().display();
    for mistake in [
        "threads=many",
        "profile=other",
        "upstream=http://app:Zq9x@a",
        "principal=header=X-User",
        "allow-plaintext=yes",
        "created-at=uuidv7 keep-unresolved=no",
        "repeatable=yes keep-unresolved=no",
        "repeat-for-ms=1 repeatable=no",
        "cluster-name=c store-shards=yes",
        "store=redis://app:Zq9x/Kp2w@a",
        "store=redis://a/1 store-shards=yes",
        "namespace=",
        "key-prefix={",
        "hold-ms=6 retention-ms=5",
        "max-request-bytes=0",
        "max-response-bytes=0",
        "max-in-flight=0",
        "replay-headers=Set-Cookie",
    ] {
        let wrong = Vec::from_iter(mistake.split(' ').map(|option| option.split_once('=').unwrap()));
        let mut options = BTreeMap::from(valid.map(|option| option.split_once('=').unwrap()));
        options.extend(wrong.clone());
        let flags_without = |moved: &str| {
            let flags = options.iter().filter(|(name, _)| **name != moved);
            String::from_iter(flags.map(|(name, value)| format!("--{name}={value} ")))
                + &format!("--config {path}")
        };
        std::fs::write(file.path(), "wait-ms = 1\n").unwrap();
        assert_refused(&flags_without(""), 64, wrong[0].0);
        for (name, value) in wrong {
            std::fs::write(file.path(), format!("wait-ms = 1\n{name} = \"{value}\"\n")).unwrap();
            assert_refused(&flags_without(name), 2, &format!("{path}: line 2: "));
        }
    }
}

#[test]
fn a_token_or_a_cookie_cannot_name_the_principal_or_the_scope() {
    let others = "--upstream http://a --store redis://a --namespace n --trusted-proxies ::1";
    for name in [
        "Authorization",
        "authorization",
        "AUTHORIZATION",
        "Cookie",
        "cOOKIE",
        "Proxy-Authorization",
        "Set-Cookie",
    ] {
        for identity in [
            format!("--scope host --principal header={name}"),
            format!("--scope host --principal auth-url=http://a --principal-header {name}"),
            format!("--scope header={name} --principal auth-url=http://a"),
        ] {
            assert_refused(
                &format!("{others} {identity}"),
                64,
                "refreshed token or cookie would run again, and charge twice; let --principal auth-url=URL",
            );
        }
    }
}

#[test]
fn by_default_a_request_without_a_key_is_refused_and_the_log_names_skip() {
    let (backend, store) = (Scripted::start(), store());
    let gateway = Gateway::start(&store, backend.address, "");
    let keyless = || Message::post("/pay", "", "").without("idempotency-key");
    assert_eq!(gateway.call(&keyless().without("authorization")).status(), 401);
    gateway.process.logged("--skip");
    for method in ["POST", "PUT", "PATCH", "DELETE"] {
        for request in [keyless(), keyless().set("x-idempotency-key", "k")] {
            gateway
                .call(&request.method(method))
                .assert_problem(400, "missing-or-invalid");
        }
    }
    // This is the first request that the backend gets.
    let (seen, _) = backend.exchange(&gateway, &keyless().method("GET"), &response(200, "", ""));
    assert!(seen.head().starts_with("GET /pay"), "{seen:?}");
    assert!(!gateway.log().contains("/pay"));
}

#[test]
fn flags_override_the_example_file() {
    let (backend, store) = (Scripted::start(), store());
    let example = concat!(env!("CARGO_MANIFEST_DIR"), "/../packaging/examples/gateway.toml");
    let file = tempfile::NamedTempFile::new().unwrap();
    let added = "skip = [\"/a\", \"/b\"]\nrelease-status = []\n";
    std::fs::write(file.path(), std::fs::read_to_string(example).unwrap() + added).unwrap();
    let gateway = Gateway::start(
        &store,
        backend.address,
        &format!("--config {} --skip /c", file.path().display()),
    );
    let keyless = |path| Message::post(path, "", "").without("idempotency-key");
    assert_eq!(gateway.call(&keyless("/a")).status(), 400);
    backend.exchange(&gateway, &keyless("/c"), "");
    backend.exchange(&gateway, &Message::post("/", "k", ""), &response(429, "", ""));
    assert!(gateway.call(&Message::post("/", "k", "")).is_replay());
}

#[test]
fn the_binary_generates_its_man_page_and_completions() {
    let output = |flags| program::run(&mut command(flags), b"").stdout;
    assert!(output("--generate man").contains(".TH idem-gateway 1"));
    assert!(output("--generate completions-bash").contains("--resolve-url"));
}

#[test]
fn the_metrics_port_reports_readiness_and_outcomes() {
    let (backend, mut store) = (Scripted::start(), store());
    store.kill();
    let gateway = Gateway::start(&store, backend.address, "");
    assert_eq!(
        ["/healthz", "/readyz", "/"].map(|path| gateway.page(path).status()),
        [200, 503, 404]
    );
    store.start();
    wait_until("the gateway is ready", || gateway.page("/readyz").status() == 200);
    let request = Message::post("/secret", "secret", "secret");
    backend.exchange(&gateway, &request, &response(201, "", ""));
    gateway.call(&request);
    backend.exchange(&gateway, &request.method("GET"), "");
    let metrics = gateway.page("/metrics").body;
    for line in [
        "# TYPE idem_http_outcomes_total counter\nidem_http_outcomes_total{outcome=\"abandoned\"} 0\n",
        "idem_http_outcomes_total{outcome=\"executed\"} 1\n",
        "idem_http_outcomes_total{outcome=\"replayed\"} 1\n",
        "idem_gateway_errors_total{reason=\"upstream_failed\"} 1\n",
        "idem_gateway_passed_total 1\n",
    ] {
        assert!(metrics.contains(line), "{metrics}");
    }
    assert!(!(metrics + &gateway.log()).contains("secret"));
}

#[test]
fn the_gateway_is_not_ready_until_the_server_allows_its_retention() {
    let (backend, store) = (Scripted::start(), store());
    let gateway = Gateway::start(&store, backend.address, "--retention-ms 2592000000");
    wait_until("the log names the option", || {
        gateway.log().contains("idem-max-ttl-ms")
    });
    assert_eq!(gateway.page("/readyz").status(), 503);
    assert_eq!(store.ask("CONFIG SET idem-max-ttl-ms 2592000000"), "OK");
    wait_until("the gateway is ready", || gateway.page("/readyz").status() == 200);
    assert_eq!(store.ask("DBSIZE"), ":0");
}

/// The store is down when the backend responds, and one of the two clients has left.
#[test]
fn sigterm_finishes_running_requests_and_stores_their_responses() {
    let (backend, mut store) = (Scripted::start(), store());
    let gateway = Gateway::start(&store, backend.address, "");
    let mut idle = gateway.connect();
    let [(mut waiting, mut first), (left, mut second)] = ["waiting", "left"].map(|key| {
        let mut client = gateway.connect();
        client.write(Message::post("/", key, "").encode()).unwrap();
        let mut server = backend.accept();
        server.read().unwrap();
        (client, server)
    });
    drop(left);
    gateway.process.signal(Signal::TERM);
    idle.read_until_closed();
    assert!(Connection::open(gateway.address).is_err());
    assert_eq!(gateway.page("/readyz").status(), 503);
    first.write(response(201, "", "paid")).unwrap();
    assert_eq!(waiting.read().unwrap().body, "paid");
    store.kill();
    second.write(response(201, "", "paid")).unwrap();
    wait_until("COMPLETE has failed", || {
        gateway.log().contains("COMPLETE failed")
    });
    store.start();
    assert_eq!(gateway.process.wait_exit(TIMEOUT).unwrap().code(), Some(0));
    assert!(
        Gateway::start(&store, backend.address, "")
            .call(&Message::post("/", "left", ""))
            .is_replay()
    );
}

#[test]
fn a_request_that_could_outlast_the_shutdown_is_not_sent() {
    let (backend, store) = (Scripted::start(), store());
    let gateway = Gateway::start(&store, backend.address, "--response-timeout-ms 60000");
    let (mut idle, mut client) = (gateway.connect(), gateway.connect());
    client
        .write(Message::post("/", "k", "").head() + "expect: 100-continue\r\ncontent-length: 1\r\n\r\n")
        .unwrap();
    assert_eq!(client.read_head().unwrap().status(), 100);
    gateway.process.signal(Signal::TERM);
    idle.read_until_closed();
    client
        .write("x")
        .and_then(|()| client.read())
        .unwrap()
        .assert_problem(503, "was not sent");
    assert_eq!(gateway.process.wait_exit(TIMEOUT).unwrap().code(), Some(0));
    assert_eq!(store.ask("DBSIZE"), ":0");
}

#[test]
fn only_an_unfinished_covered_request_fails_the_shutdown() {
    let (backend, store) = (Scripted::start(), store());
    for (method, code) in [("GET", 0), ("POST", 1)] {
        let gateway = Gateway::start(&store, backend.address, "--shutdown-timeout-ms 100");
        let mut client = gateway.connect();
        client
            .write(Message::post("/", "k", "").method(method).encode())
            .unwrap();
        let _server = backend.accept();
        gateway.process.signal(Signal::TERM);
        assert_eq!(gateway.process.wait_exit(TIMEOUT).unwrap().code(), Some(code));
    }
}

#[test]
fn the_gateway_serves_and_stops_with_a_blocked_or_a_closed_stderr() {
    let store = store();
    for is_closed in [false, true] {
        let [(_first, address), (_second, metrics), (_third, nowhere)] = [(); 3].map(|()| reserve_port());
        let (gateway, pipe) = StuckPipe::start(command(&format!(
            "--listen {address} --metrics-port {} --store redis://{} --upstream http://{nowhere} --namespace n --scope host \
             --principal auth-url=http://{nowhere}",
            metrics.port(),
            store.address
        )));
        let _pipe = (!is_closed).then_some(pipe);
        let get = |address, path| {
            let request = Message::post(path, "k", "").method("GET");
            Connection::open(address).ok()?.call(&request).ok()
        };
        wait_until("the gateway is ready", || {
            get(metrics, "/readyz").is_some_and(|response| response.status() == 200)
        });
        assert_eq!(get(address, "/").unwrap().status(), 502);
        wait_until("only a closed stderr has lost lines", || {
            let page = get(metrics, "/metrics").unwrap().body;
            let (_, count) = page.split_once("\nidem_stderr_dropped_lines_total ").unwrap();
            count.starts_with('0') != is_closed
        });
        gateway.signal(Signal::TERM);
        assert_eq!(gateway.wait_exit(TIMEOUT).unwrap().code(), Some(0));
    }
}
