//! The console's defenses over plain HTTP, and its page in Chromium. `console.cjs` and `provider_outage.cjs` drive the browser.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::Command;
use std::time::Duration;

use idem_harness::clients::Library;
use idem_harness::cluster::Cluster;
use idem_harness::nodes::{Node, options};
use idem_harness::process::{Daemon, program};
use idem_harness::shards::{Shards, key_in};
use idem_harness::wait::wait_until;
use serde_json::{Value, json};

use crate::support::{IDEMCTL, abandon, without_horizon};

/// Returns the process and the address of its page.
fn start(node: &Node) -> (Daemon, String) {
    let mut command = Command::new(IDEMCTL);
    let process = Daemon::start(
        command
            .env_remove("REDISCLI_AUTH")
            .arg("console")
            .arg(node.address.to_string()),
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
    let get = |headers: &str| format!("GET /TOKEN/api/abandoned HTTP/1.1{headers}");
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
    let mut stream = TcpStream::connect(host).unwrap();
    stream
        .write_all("GET / HTTP/1.1\r\nHost: localhost\r\n\r\n".repeat(2).as_bytes())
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

fn run_in_chromium(name: &str, primary: &Node) {
    let (console, url) = start(primary);
    let mut script = Library::Ioredis.interpreter();
    script
        .arg(format!("{}/tests/idemctl/{name}", env!("CARGO_MANIFEST_DIR")))
        .current_dir(primary.dir.path());
    script.args([
        IDEMCTL,
        &url,
        &primary.address.to_string(),
        &console.pid().to_string(),
    ]);
    let output = program::run_for(&mut script, b"", Duration::from_secs(300));
    assert_eq!(
        (output.code, &*output.stdout),
        (Some(0), "ok\n"),
        "{}",
        output.stderr
    );
}

/// The JSON of one endpoint.
fn get(url: &str, path: &str) -> String {
    let (host, token) = url["http://".len()..].split_once('/').unwrap();
    let mut stream = TcpStream::connect(host).unwrap();
    let mut response = String::new();
    write!(
        stream,
        "GET /{token}api/{path} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n"
    )
    .unwrap();
    stream.read_to_string(&mut response).unwrap();
    response.split_once("\r\n\r\n").unwrap().1.to_owned()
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
    let page = |after: &str| -> Value {
        let after = String::from_iter(form_urlencoded::byte_serialize(after.as_bytes()));
        serde_json::from_str(&get(&url, &format!("abandoned?prefix=shop:&after={after}"))).unwrap()
    };
    wait_until("all holds have ended", || page("")["total"] == 130);
    assert_eq!(
        page("")["prefixes"],
        json!({ "largest": [["shop:refund:", 130]], "rest": 0 })
    );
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
    let get = |path: &str| get(&url, path);
    wait_until("the figures have both shards", || {
        get("status").contains("\"idem_acquired\":2")
    });
    wait_until("the list has both shards", || {
        get("abandoned").contains("\"total\":2")
    });
    assert!(get(&format!("key?key={}", keys[1])).contains("\"state\":\"abandoned\""));
    shards[1].primary().kill();
    wait_until("the list names its gap", || {
        let list = get("abandoned");
        list.contains(&keys[0]) && list.contains("does not answer")
    });
}
