use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::mpsc::channel;
use std::thread;

use idem_harness::nodes::{Node, options};
use serde_json::json;

use crate::support::{abandon, check, idemctl, json_lines};

#[test]
fn the_list_has_all_databases_nearest_deadline_first_and_reads_no_result() {
    let node = Node::primary(options());
    node.ask("IDEM done BEGIN f o 600000; IDEM done COMPLETE f o r; SET plain v");
    node.ask("IDEM a* BEGIN f o 700000; IDEM ab BEGIN f o 900000 HOLD 800000; SELECT 5; IDEM far BEGIN f o 800000 HOLD 1");
    abandon(&node, ["last"]);
    node.spill();
    assert_eq!(node.number("results_on_disk"), 1);
    for (flags, code, expected) in [
        ("", 0, &["a*", "far", "ab", "last"][..]),
        ("--abandoned", 0, &["far", "last"]),
        ("--abandoned --db 0", 0, &["last"]),
        ("--prefix a", 0, &["a*", "ab"]),
        ("--prefix 'a*'", 0, &["a*"]),
        (&format!("--prefix {}", "[".repeat(2000)), 0, &[]),
        ("--limit 1", 2, &["a*"]),
    ] {
        let output = idemctl(&node, &format!("pending ADDR --json {flags}"));
        assert_eq!(output.code, Some(code), "{output:?}");
        assert_eq!(
            json_lines(&output)
                .iter()
                .map(|line| &line["key"])
                .collect::<Vec<_>>(),
            expected,
            "{flags}"
        );
    }
    let lines = json_lines(&idemctl(&node, "pending ADDR --json"));
    let deadline_ms: u64 = node.ask("PEXPIRETIME a*")[1..].parse().unwrap();
    let expected = json!({ "key": "a*", "owner": "o", "worker_host": null, "worker_pid": null, "fingerprint": "f", "hold_until_ms": null, "deadline_ms": deadline_ms,
        "created_ms": null, "kept": false, "forgotten": false });
    assert_eq!((&lines[0], &lines[1]["db"]), (&expected, &json!(5)));
    check(&idemctl(&node, "pending ADDR"), 0, "far --db 5  abandoned  ended");
    assert_eq!(node.info("result_reads"), "0");
    check(&idemctl(&node, "inspect ADDR done"), 0, "result       r");
}

/// A cursor means nothing to another process. The proxy cuts the second reply of each connection, each time one byte later.
#[test]
fn a_scan_starts_again_on_a_new_connection() {
    const REPLY: &[u8] = b"*2\r\n$1\r\n0\r\n*0\r\n";
    let node = Node::primary(options());
    for block in 0..30 {
        let sets: String = (0..1000)
            .map(|number| format!("SET {block}:{number} v; "))
            .collect();
        assert!(node.ask(&format!("MULTI; {sets}EXEC")).ends_with("OK]"));
    }
    abandon(&node, (0..40).map(|number| format!("op:{number}")));
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let upstream = node.address;
    let address = listener.local_addr().unwrap();
    let (steps, seen) = channel();
    thread::spawn(move || {
        let mut cuts = 0..REPLY.len();
        for mut client in listener.incoming().flatten() {
            let mut server = TcpStream::connect(upstream).unwrap();
            let (mut from, mut to) = (server.try_clone().unwrap(), client.try_clone().unwrap());
            thread::spawn(move || io::copy(&mut from, &mut to));
            let mut buffer = [0; 4096];
            while let Ok(length @ 1..) = client.read(&mut buffer) {
                let text = String::from_utf8_lossy(&buffer[..length]);
                if text.contains("IDEMSCAN") {
                    let is_first = text.contains("IDEMSCAN\r\n$1\r\n0\r\n");
                    steps.send(if is_first { "start" } else { "continue" }).unwrap();
                    if !is_first && let Some(cut) = cuts.next() {
                        client.write_all(&REPLY[..cut]).unwrap();
                        break;
                    }
                }
                server.write_all(&buffer[..length]).unwrap();
            }
            let _ = (client.shutdown(Shutdown::Both), server.shutdown(Shutdown::Both));
        }
    });
    check(
        &idemctl(&node, &format!("pending {address} --timeout 60s")),
        0,
        "40 unfinished operations",
    );
    let expected = ["start", "continue"].repeat(REPLY.len() + 1);
    assert_eq!(seen.try_iter().take(expected.len()).collect::<Vec<_>>(), expected);
}
