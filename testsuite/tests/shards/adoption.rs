//! Backup and restore: a new shard gets the slots of a dead one, and the dead one never serves them again.

use std::path::Path;

use idem_protocol::shard::Change;
use idem_testsuite::nodes::options;
use idem_testsuite::shards::{Shard, Shards, key_in};
use idem_testsuite::wait::wait_until;
use idem_testsuite::walctl;

use super::{announces, gated, move_until_held};

/// Adds a shard that is restored from the present state of a directory, and has not started.
fn restore(shards: &mut Shards, source: &Path) {
    let shard = Shard::new(1, &options(), None);
    let into = shard.nodes()[0].data.to_str().unwrap();
    assert_eq!(
        walctl::run("restore", source, &["--into", into, "--same-cluster"]).code,
        1
    );
    assert_eq!(walctl::run("restore", source, &["--into", into]).code, 0);
    shards.all.push(shard);
}

#[test]
fn a_restored_shard_gets_only_the_slots_that_have_not_moved_since() {
    let mut shards = Shards::created(&[1, 1], &options());
    let (kept, moved, mut router) = (key_in("k", "1"), key_in("k", "2"), shards.router());
    router.ask(&format!("SET {kept} old"));
    router.ask(&format!("SET {moved} old"));
    let (dead, data) = (shards[0].id(), shards[0].nodes()[0].data.clone());
    restore(&mut shards, &data);
    shards.move_slots(0, 1, "2");
    router.ask(&format!("SET {moved} new"));
    shards[2].start();
    assert!(
        shards[2]
            .primary()
            .ask(&format!("GET {kept}"))
            .starts_with("-CLUSTERDOWN")
    );
    for refused in ["shards create @2", "shards add @2 --to @1"] {
        assert!(shards.idemctl(refused).stderr.contains("adopt"));
    }
    let adopt = format!("shards adopt @2 --replaces {dead} --to @1");
    assert!(shards.idemctl(&adopt).stderr.contains("stop all its nodes"));

    shards[0].primary().kill();
    wait_until("the dead shard is down", || {
        shards[1].primary().number("shard_slots_down") > 0
    });
    shards.run(&adopt);
    shards.run(&adopt);
    shards.assert_one_owner();
    let mut router = shards.router();
    assert_eq!(
        [&kept, &moved].map(|key| router.ask(&format!("GET {key}"))),
        ["old", "new"]
    );

    // The dead shard's machine returns. Its first command waits for the hints.
    shards[0].start();
    let returned = shards[0].primary();
    wait_until("the old shard knows", || {
        returned.server().stderr().contains("has replaced this one")
    });
    assert!(returned.ask(&format!("GET {kept}")).starts_with("-MOVED"));
    assert_eq!(returned.number("shard_foreign_keys"), 1);
}

#[test]
fn a_whole_deployment_is_restored() {
    let mut shards = Shards::created(&[1, 1], &options());
    let keys = [key_in("k", "0"), key_in("k", "16383")];
    for (index, key) in keys.iter().enumerate() {
        let node = shards[index].primary();
        node.ask(&format!(
            "IDEM {key} BEGIN f o 600000; IDEM {key} COMPLETE f o receipt"
        ));
        node.kill();
        let data = node.data.clone();
        restore(&mut shards, &data);
        shards[2 + index].start();
    }
    assert!(
        shards
            .idemctl("shards adopt @2 --timeout 1s")
            .stderr
            .contains("does not answer")
    );
    shards.run("shards adopt @2 @3");
    for key in keys {
        assert_eq!(
            shards.router().ask(&format!("IDEM {key} BEGIN f x 1000")),
            "[completed receipt]"
        );
    }
    shards.stop_and_verify();
}

#[test]
fn the_source_keeps_the_keys_of_a_target_that_died_at_the_hand_over() {
    let (mut shards, gate) = gated([1, 1]);
    let key = key_in("k", "0");
    shards[0].primary().ask(&format!("SET {key} v"));
    gate.hold(|message| announces(message, Change::Given));
    move_until_held(&shards, &gate, "0");
    // The empty shard has the address of the dead one.
    let (dead, node) = (shards[1].id(), shards[1].primary());
    node.kill();
    node.wipe();
    gate.cut();
    gate.release();
    shards[1].start();
    wait_until("the dead shard is down", || {
        shards[0].primary().number("shard_slots_down") > 0
    });
    shards.run(&format!("shards adopt @1 --replaces {dead} --to @0"));
    assert_eq!(shards[0].primary().ask(&format!("GET {key}")), "v");
    shards.stop_and_verify();
}
