//! The console's defenses over plain HTTP, and its page in Chromium. The scripts `*.cjs` drive the browser.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::{Command, Stdio};
use std::time::Duration;

use idem_harness::clients::Library;
use idem_harness::cluster::Cluster;
use idem_harness::nodes::{Node, options, reserve_port};
use idem_harness::process::Daemon;
use idem_harness::process::program::{self, Running};
use idem_harness::shards::{Shards, key_in};
use idem_harness::wait::wait_until;
use serde_json::{Value, json};

use crate::support::{IDEMCTL, abandon, without_horizon};

const SCRIPT_TIMEOUT: Duration = Duration::from_secs(300);

/// Returns the process and the address of its page.
pub(crate) fn start(node: &Node) -> (Daemon, String) {
    start_with(node, &[])
}

pub(crate) fn start_with(node: &Node, flags: &[&str]) -> (Daemon, String) {
    let mut command = Command::new(IDEMCTL);
    let process = Daemon::start(
        command
            .env_remove("REDISCLI_AUTH")
            .arg("console")
            .arg(node.address.to_string())
            .args(flags),
    );
    let url = process.ready_line();
    (process, url)
}

#[test]
fn only_a_get_with_the_token_from_the_own_origin_is_answered() {
    let node = Node::primary(options());
    abandon(&node, ["secret-key"]);
    let ((_process, url), (_other, other_url)) = (start(&node), start(&node));
    let (host, token) = url["http://".len()..]
        .trim_end_matches('/')
        .split_once('/')
        .unwrap();
    assert!(host.starts_with("127.0.0.1:") && token.len() == 32 && !other_url.contains(token));
    let send = |request: &str| {
        let mut stream = TcpStream::connect(host).unwrap();
        let request = request
            .replace("TOKEN", token)
            .replace("HOST", host)
            .replace('|', "\r\n");
        write!(stream, "{request}\r\nConnection: close\r\n\r\n").unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).unwrap();
        response
    };
    let get = |headers: &str| format!("GET /TOKEN/api/list HTTP/1.1{headers}");
    for (request, status) in [
        (get("|Host: HOST"), 200),
        (
            get("|Host: localhost:1|Origin: http://localhost:1|Sec-Fetch-Site: same-origin"),
            200,
        ),
        (get(""), 403),
        (get("|Host: evil.example"), 403),
        (get("|Host: localhost.evil.example"), 403),
        (get("|Host: localhost:1@evil.example"), 403),
        (get("|Host: HOST|Host: evil.example"), 403),
        (get("|Host: HOST|Origin: null"), 403),
        (get("|Host: HOST|Origin: http://127.0.0.1:1"), 403),
        (
            get("|Host: HOST|Origin: http://HOST|Origin: http://evil.example"),
            403,
        ),
        (
            get("|Host: HOST|Sec-Fetch-Site: same-site|Sec-Fetch-Dest: script"),
            403,
        ),
        (get("|Host: HOST").replace("/TOKEN", ""), 403),
        (get("|Host: HOST").replace("TOKEN", &token[..31]), 403),
        (get("|Host: HOST").replace("TOKEN", &"0".repeat(32)), 403),
        (get("|Host: HOST").replace("GET", "POST"), 405),
        (get("|Host: HOST").replace("api/", "../TOKEN/api/"), 404),
    ] {
        let response = send(&request);
        assert_eq!(response[9..12], status.to_string(), "{request}");
        assert_eq!(response.contains("secret-key"), status == 200, "{request}");
        assert!(
            response.contains("frame-ancestors 'none'") && !response.contains(token),
            "{request}"
        );
    }
    // Only the page's files need no token. An outdated address must not replace the token that a browser has.
    for (path, status) in [
        ("/", 200),
        ("/session.js", 200),
        ("/api/status", 403),
        ("/api/records?search=secret-key", 403),
        ("/api/key?key=secret-key", 403),
        ("//api/list", 403),
        (&other_url[other_url.len() - 34..], 403),
    ] {
        let response = send(&format!("GET {path} HTTP/1.1|Host: HOST"));
        assert_eq!(response[9..12], status.to_string(), "{path}");
        assert!(
            !response.contains("secret-key") && !response.contains(token),
            "{path}"
        );
        assert!(send(&format!("GET {path} HTTP/1.1|Host: evil.example")).starts_with("HTTP/1.1 403"));
    }
    let mut stream = TcpStream::connect(host).unwrap();
    stream
        .write_all(
            "GET /api/status HTTP/1.1\r\nHost: localhost\r\n\r\n"
                .repeat(2)
                .as_bytes(),
        )
        .unwrap();
    let mut refusals = Vec::new();
    let _ = stream.read_to_end(&mut refusals);
    assert_eq!(
        String::from_utf8_lossy(&refusals)
            .matches("403 Forbidden")
            .count(),
        1
    );
    for (query, text) in [
        ("key=a%5Cq", "backslash"),
        ("key=k&db=256", "0 to 255"),
        ("key=k&db=99", "out of range"),
        ("key=k&derive=a+b", "the name is invalid"),
    ] {
        assert!(
            send(&format!("GET /TOKEN/api/key?{query} HTTP/1.1|Host: HOST")).contains(text),
            "{query}"
        );
    }
}

#[test]
#[ignore = "needs Chromium and testsuite/clients/install"]
fn the_page_follows_a_cluster_in_chromium() {
    idem_harness::require::program("chromium");
    let cluster = Cluster::three(
        &options()
            .option("cluster-name", "payments")
            .option("key-prefixes", "payments:=1000"),
    );
    let primary = &cluster[cluster.wait_until_whole()];
    run_in_chromium("console.cjs", primary);
}

#[test]
#[ignore = "needs Chromium and testsuite/clients/install"]
fn an_operator_resolves_a_providers_outage_with_the_console_and_the_runbook() {
    idem_harness::require::program("chromium");
    run_in_chromium("provider_outage.cjs", &without_horizon(Node::primary(options())));
}

#[test]
#[ignore = "needs Chromium and testsuite/clients/install"]
fn an_order_is_found_by_its_number_and_resolved_from_a_link_in_a_second_browser() {
    idem_harness::require::program("chromium");
    run_in_chromium("console_link.cjs", &without_horizon(Node::primary(options())));
}

#[test]
#[ignore = "needs Chromium and testsuite/clients/install"]
fn the_view_and_the_keyboard_keep_their_place_also_on_a_phone() {
    idem_harness::require::program("chromium");
    run_in_chromium("console_place.cjs", &Node::primary(options()));
}

#[test]
#[ignore = "needs Chromium and testsuite/clients/install"]
fn the_page_recovers_with_its_view_after_a_restart_of_the_server_or_the_console() {
    idem_harness::require::program("chromium");
    let mut node = Node::primary(options());
    let (_socket, reserved) = reserve_port();
    let flags = ["--port", &reserved.port().to_string(), "--timeout", "1s"];
    let mut console = start_with(&node, &flags);
    let mut script = script("console_restart.cjs", &node, &console);
    let mut script =
        Running::start(program::piped(&mut script).stdin(Stdio::piped()), SCRIPT_TIMEOUT).unwrap();
    loop {
        match script.next_line().as_deref() {
            Some("kill the server") => node.kill(),
            Some("start the server") => node.start(),
            Some("restart the console") => {
                drop(console);
                console = start_with(&node, &flags);
            }
            last => {
                let stderr = script.finish().stderr;
                return assert_eq!(last, Some("ok"), "{}", String::from_utf8_lossy(&stderr));
            }
        }
        writeln!(script.stdin.as_ref().unwrap(), "{}", console.1).unwrap();
    }
}

fn script(name: &str, primary: &Node, (console, url): &(Daemon, String)) -> Command {
    let mut script = Library::Ioredis.interpreter();
    script
        .arg(format!("{}/tests/idemctl/{name}", env!("CARGO_MANIFEST_DIR")))
        .current_dir(primary.dir.path());
    script.args([
        IDEMCTL,
        url,
        &primary.address.to_string(),
        &console.pid().to_string(),
    ]);
    script
}

fn run_in_chromium(name: &str, primary: &Node) {
    let console = start(primary);
    let output = program::run_for(&mut script(name, primary, &console), b"", SCRIPT_TIMEOUT);
    assert_eq!(
        (output.code, &*output.stdout),
        (Some(0), "ok\n"),
        "{}",
        output.stderr
    );
}

/// The JSON of one endpoint.
pub(crate) fn get(url: &str, endpoint: &str, parameters: &[(&str, &str)]) -> Value {
    let (host, token) = url["http://".len()..].split_once('/').unwrap();
    let query = form_urlencoded::Serializer::new(String::new())
        .extend_pairs(parameters)
        .finish();
    let mut stream = TcpStream::connect(host).unwrap();
    let mut response = String::new();
    write!(
        stream,
        "GET /{token}api/{endpoint}?{query} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n"
    )
    .unwrap();
    stream.read_to_string(&mut response).unwrap();
    serde_json::from_str(response.split_once("\r\n\r\n").unwrap().1).unwrap()
}

/// An offset would skip as many operations as the operator has resolved.
#[test]
fn the_pages_of_two_shards_show_each_operation_once_while_others_come_and_go() {
    let shards = Shards::created(&[1, 1], &options());
    let mut router = shards.router();
    let mut keys = Vec::from_iter((0..130).map(|order| format!("shop:refund:{order}")));
    for key in &keys {
        router.ask(&format!("IDEM {key} BEGIN f dead 600000 HOLD 1"));
    }
    let (_process, url) = start(shards[0].primary());
    let page = |after: &str| get(&url, "list", &[("prefix", "shop:"), ("after", after)]);
    wait_until("all holds have ended", || page("")["total"] == 130);
    assert_eq!(
        page("")["prefixes"],
        json!({ "largest": [["shop:refund:", 130]], "rest": 0 })
    );
    // Each page names the one before it, so Previous also works in a link.
    let second = page("")["next"].clone();
    let third = page(second.as_str().unwrap())["next"].clone();
    let previous =
        [&json!(""), &second, &third].map(|after| page(after.as_str().unwrap())["previous"].clone());
    assert_eq!(previous, [Value::Null, json!(""), second]);
    let (mut seen, mut after) = (Vec::new(), Some(String::new()));
    while let Some(found) = after.map(|after| page(&after)) {
        let rows = found["operations"].as_array().unwrap();
        seen.extend(rows.iter().map(|row| row["key"].as_str().unwrap().to_owned()));
        // The first and the last operation of the page are resolved, and a more urgent one appears.
        for row in [&rows[0], &rows[rows.len() - 1]] {
            router.ask(&format!("IDEM {} ABORT f dead", row["key"].as_str().unwrap()));
        }
        router.ask(&format!(
            "IDEM shop:new:{} BEGIN f dead 100000 HOLD 1",
            seen.len()
        ));
        after = found["next"].as_str().map(str::to_owned);
    }
    seen.sort();
    keys.sort();
    assert_eq!(seen, keys);
}

#[test]
fn the_console_covers_all_shards() {
    let shards = Shards::created(&[1, 1], &options());
    let keys = [key_in("k", "0"), key_in("k", "16383")];
    for (index, key) in keys.iter().enumerate() {
        abandon(shards[index].primary(), [key.as_str()]);
    }
    let (_process, url) = start(shards[0].primary());
    wait_until("the figures have both shards", || {
        get(&url, "status", &[])["counters"]["idem_acquired"] == 2
    });
    wait_until("the list has both shards", || {
        get(&url, "list", &[])["total"] == 2
    });
    assert_eq!(get(&url, "list", &[])["gaps"], json!([]));
    assert_eq!(get(&url, "key", &[("key", &keys[1])])["state"], "abandoned");
    let lookup = || get(&url, "records", &[("search", &keys[1])]);
    assert_eq!(lookup()["records"][0]["state"], "abandoned");
    shards[1].primary().kill();
    wait_until("the list names its gap", || {
        let list = get(&url, "list", &[("search", "k")]);
        list["operations"][0]["key"] == keys[0] && list["gaps"].to_string().contains("does not answer")
    });
    let lookup = lookup();
    assert!(lookup["doubt"].is_string(), "{lookup}");
}
