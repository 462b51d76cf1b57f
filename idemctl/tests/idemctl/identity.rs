//! ADDR with several shards, shards at new addresses, and nodes of another deployment.

use idem_harness::nodes::{Node, options};
use idem_harness::shards::{Shard, Shards, key_in};

use crate::support::{abandon, check, idemctl, install, json_lines};

#[test]
fn every_command_accepts_nodes_of_several_shards() {
    let shards = Shards::start(&[1, 3, 1], &options());
    shards.create(&[0, 1]);
    let single = shards[0].primary();
    let cluster = shards[1].cluster();
    let key = key_in("k", "16383");
    let owner = [single, shards[1].primary()]
        .into_iter()
        .find(|node| !node.ask(&format!("GET {key}")).contains("MOVED"));
    abandon(owner.unwrap(), [&key]);
    let [a, b] = [shards[0].addresses(), shards[1].addresses()];
    for both in [format!("{a},{b}"), format!("{b},{a}")] {
        check(
            &idemctl(single, &format!("status {both} --wait --nodes-only")),
            0,
            "2 shards: healthy",
        );
        check(&idemctl(single, &format!("pending {both}")), 0, &key);
        check(&idemctl(single, &format!("inspect {both} {key}")), 0, "abandoned");
        check(
            &idemctl(single, &format!("resolve {both} {key} --postpone 2d")),
            0,
            "postponed",
        );
        check(
            &idemctl(single, &format!("shards rebalance {both} --dry-run")),
            0,
            "0 moves",
        );
        check(&idemctl(single, &format!("failover {both}")), 1, "several shards");
        let primary = cluster[cluster.primary()].address;
        check(
            &idemctl(single, &format!("failover {both} --to {primary}")),
            0,
            "is the primary",
        );
    }
    check(
        &idemctl(single, &format!("status {},{a}", shards[2].addresses())),
        2,
        "no-slots on",
    );
    single.ask("CONFIG SET maxmemory 1gb");
    check(
        &idemctl(single, &format!("status {b}")),
        2,
        &format!("1073741824 on {a}"),
    );
}

#[test]
fn shards_at_new_addresses_get_the_harmless_advice() {
    let old = Shards::created(&[1, 1], &options());
    let new = Shards::of(old.all.iter().map(|shard| {
        let node = &shard.nodes()[0];
        let mut moved = Shard::new(1, &options(), None);
        node.stop();
        moved.nodes_mut()[0].data = node.data.clone();
        moved
    }));
    let (first, second) = (new[0].primary(), new[1].addresses());
    let alone = idemctl(first, "status ADDR");
    check(&alone, 2, "$ idemctl shards add NEW --to");
    let both = idemctl(first, &format!("status ADDR,{second}"));
    assert!(
        !both.stdout.contains("adopt") && !both.stdout.contains("lost"),
        "{both:?}"
    );
    let mut advice = both.stdout.lines().skip_while(|line| !line.contains("Next:"));
    let command = advice.find_map(|line| line.split_once("$ idemctl "));
    check(&idemctl(first, command.unwrap().1), 0, &second);
    check(&idemctl(first, "status ADDR --wait"), 0, "2 shards: healthy");
}

#[test]
fn idemctl_refuses_another_deployment() {
    let (own, other) = (Node::primary(options()), Node::primary(options()));
    let id = |node| {
        json_lines(&idemctl(node, "status ADDR --json"))[0]["deployment"]
            .as_str()
            .unwrap()
            .to_owned()
    };
    let refusal = format!("belongs to the deployment {}, not to {}", id(&other), id(&own));
    for node in [&own, &other] {
        abandon(node, ["k"]);
    }
    let pinned = format!("--deployment {}", id(&own));
    let both = format!("{},{}", own.address, other.address);
    for command in [
        "status ADDR --wait",
        "resolve ADDR k --owner dead --abort",
        "console ADDR",
    ] {
        check(&idemctl(&other, &format!("{command} {pinned}")), 1, &refusal);
    }
    check(&idemctl(&own, &format!("status {both}")), 2, &refusal);
    check(
        &idemctl(&own, &format!("resolve {both} k --owner dead --abort")),
        1,
        "several deployments",
    );
    check(
        &idemctl(&own, &format!("inspect {},ADDR k {pinned}", other.address)),
        0,
        "abandoned",
    );

    // The other deployment takes over the address between the scan and the ABORT, and has the same owner token.
    let mut own = own;
    let files = other.dir.path();
    install(
        &files.join("ask"),
        "touch asked; until [ -e swapped ]; do sleep 0.05; done; echo not-done",
    );
    let resolve = format!("resolve {} --prefix '' --unnamed --ask ./ask --yes", own.address);
    std::thread::scope(|scope| {
        let running = scope.spawn(|| idemctl(&other, &resolve));
        idem_harness::wait::wait_until("idemctl asks", || files.join("asked").exists());
        own.stop();
        other.stop();
        own.data = other.data.clone();
        own.start();
        own.ask("PING");
        std::fs::write(files.join("swapped"), "").unwrap();
        check(&running.join().unwrap(), 1, &refusal);
    });
    assert_eq!(own.ask("EXISTS k"), ":1");
}
