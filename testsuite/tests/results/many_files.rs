//! A month has many more result files than a process has descriptors.

use std::collections::BTreeSet;
use std::process::Command;
use std::time::{Duration, Instant};

use idem_testsuite::env::quick_or_long;
use idem_testsuite::nodes::{Node, text};
use idem_testsuite::process::{binaries, program};

use crate::results::support::*;

#[test]
fn a_server_its_replica_and_walctl_need_fewer_descriptors_than_files() {
    let (files, limit) = quick_or_long((330, "--nofile=160"), (20_000, "--nofile=1024"));
    let options = all_on_disk()
        .option("idem-max-ttl-ms", "7776000000")
        .start_timeout(Duration::from_secs(300))
        .through(vec!["prlimit".into(), limit.into()]);
    let mut began = Instant::now();
    let mut report = |step| {
        println!(
            "{step}: {:.2?}",
            std::mem::replace(&mut began, Instant::now()).elapsed()
        )
    };

    let mut node = Node::primary(options.clone());
    let mut client = node.client();
    // Each of eleven lifetimes gets a file. COMPACT ends the span without the cost of a snapshot.
    for n in 0..files {
        complete(&mut client, n..n + 1, (2 * HOUR_MS) << (n % 11));
        if n % 11 == 10 {
            assert_eq!(text(&client.ask("COMPACT")), "OK");
        }
    }
    assert_eq!(node.ask("SAVE"), "OK");
    assert!(result_files(&node.data).len() >= files as usize * 99 / 100 && node.number("index_files") <= 40);
    report("write");
    node.kill_and_start();
    report("restart");
    assert_replays(&node, 0..files);
    report("replay");

    let (mut client, mut cursor, mut keys) = (node.client(), None, BTreeSet::new());
    while cursor.as_deref() != Some("0") {
        let reply = client.ask(&format!("SCAN {} COUNT 1000", cursor.as_deref().unwrap_or("0")));
        let [next, found] = reply.as_items().unwrap() else {
            panic!("{reply:?}")
        };
        keys.extend(found.as_items().unwrap().iter().map(text));
        cursor = Some(text(next));
    }
    assert_eq!(keys.len(), files as usize);
    report("SCAN");

    let replica = Node::replica(node.address, options);
    replica.catch_up(&node);
    report("add a replica");
    replica.promote_to_single();
    assert_replays(&replica, 0..files);
    replica.stop();
    report("replay on the replica");
    let mut verify = Command::new("prlimit");
    verify.arg(limit).arg(binaries::walctl());
    program::try_run(verify.args(["verify", "--deep"]).arg(&replica.data)).unwrap();
    report("walctl verify --deep");
}
