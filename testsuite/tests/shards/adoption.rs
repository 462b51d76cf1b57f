//! Backup and restore: a new shard gets the slots of a dead one, and the dead one never serves them again.

use std::path::Path;
use std::process::Command;
use std::time::Instant;

use idem_protocol::NodeId;
use idem_protocol::shard::{Change, ShardEntry, ShardId, ShardMessage, ShardNode, Standing};
use idem_testsuite::nodes::{Node, options, text};
use idem_testsuite::process::program;
use idem_testsuite::shards::{Gate, Shard, Shards, key_in};
use idem_testsuite::wait::wait_until;
use idem_testsuite::{files, walctl};

use super::{announces, gated, move_until_held};

/// Adds a shard that is restored from the present state of a directory, and has not started.
fn restore(shards: &mut Shards, source: &Path) {
    let shard = Shard::new(1, &options(), None);
    let into = shard.nodes()[0].data.to_str().unwrap();
    assert_eq!(
        walctl::run("restore", source, &["--into", into, "--same-deployment"]).code,
        1
    );
    assert_eq!(walctl::run("restore", source, &["--into", into]).code, 0);
    shards.all.push(shard);
}

#[test]
fn a_restored_shard_gets_only_the_slots_that_have_not_moved_since() {
    let mut shards = Shards::created(&[1, 1], &options());
    let (staying, moved, mut router) = (key_in("k", "1"), key_in("k", "2"), shards.router());
    router.ask(&format!("SET {staying} old"));
    router.ask(&format!("SET {moved} old"));
    let (dead, data) = (shards[0].id(), shards[0].nodes()[0].data.clone());
    restore(&mut shards, &data);
    shards.move_slots(0, 1, "2");
    router.ask(&format!("SET {moved} new"));
    shards[2].start();
    assert!(
        shards[2]
            .primary()
            .ask(&format!("GET {staying}"))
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
    shards[2].primary().ask("HORIZON CLEAR");
    shards.run(&adopt);
    crate::horizon::assert_recent_horizon(shards[2].primary(), "adoption", &staying);
    shards.run(&adopt);
    shards.run("shards adopt @2 --replaces @0 --to @1");
    shards.assert_one_owner();
    let mut router = shards.router();
    assert_eq!(
        [&staying, &moved].map(|key| router.ask(&format!("GET {key}"))),
        ["old", "new"]
    );

    // The dead shard's machine returns.
    shards[0].start();
    let returned = shards[0].primary();
    wait_until("the old shard knows", || {
        returned.server().stderr().contains("has replaced this one")
    });
    assert!(returned.ask(&format!("GET {staying}")).starts_with("-MOVED"));
    assert_eq!(returned.number("shard_foreign_keys"), 1);
    assert!(shards.idemctl("status @0").stdout.contains("critical: replaced"));
}

#[test]
fn one_backup_serves_twice_and_adopt_names_the_slots_that_it_lacks() {
    let mut shards = Shards::created(&[1, 1], &options());
    let (key, data) = (key_in("k", "1"), shards[0].nodes()[0].data.clone());
    shards[0].primary().ask(&format!("SET {key} v"));
    restore(&mut shards, &data);
    restore(&mut shards, &data);
    shards.move_slots(1, 0, "9000-9009");
    for (old, new) in [(0, 2), (2, 3)] {
        let dead = shards[old].id();
        shards[old].primary().kill();
        wait_until("the dead shard is down", || {
            shards[1].primary().number("shard_slots_down") > 0
        });
        shards[new].start();
        let output = shards.idemctl(&format!("shards adopt @{new} --replaces {dead} --to @1"));
        assert!(
            output.code == Some(0) && output.stderr.contains("no data for the slots 9000-9009,"),
            "{output:?}"
        );
        shards.assert_one_owner();
        assert_eq!(shards[new].primary().ask(&format!("GET {key}")), "v");
    }
}

#[test]
#[ignore = "slow"]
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
            .idemctl("shards adopt @2 --all-lost --timeout 1s")
            .stderr
            .contains("does not answer")
    );
    // The backups may not know a living shard, so only the operator can say that none exists.
    for refused in ["shards adopt @2 @3", "shards adopt @2 @3 --to @2"] {
        assert!(shards.idemctl(refused).stderr.contains("--to"));
    }
    shards.run("shards adopt @2 @3 --all-lost");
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
    wait_until("the new node knows that it is expected", || {
        shards[1]
            .primary()
            .ask("SHARDS STATE")
            .contains(&dead.to_string())
    });
    assert!(
        shards
            .idemctl("shards create @1")
            .stderr
            .contains("the address of a lost shard")
    );
    shards.run(&format!("shards adopt @1 --replaces {dead} --to @0"));
    assert_eq!(shards[0].primary().ask(&format!("GET {key}")), "v");
    shards.stop_and_verify();
}

#[test]
fn only_one_of_two_concurrent_adoptions_succeeds() {
    let mut shards = Shards::start(&[1; 5], &options());
    shards.create(&[0, 1, 2]);
    let dead = shards[2].id();
    shards[2].primary().kill();
    wait_until("the dead shard is down", || {
        (0..2).all(|index| shards[index].primary().number("shard_slots_down") > 0)
    });
    let commands = [0, 1].map(|index| {
        shards.command(&format!(
            "shards adopt @{} --replaces {dead} --to @{index}",
            3 + index
        ))
    });
    let [first, second] = race(commands);
    assert_ne!(first, second);
    let loser = shards.all.remove(if first { 4 } else { 3 });
    shards.assert_one_owner();
    assert_eq!(shards[0].record().layout.standing(loser.id()), None);
}

#[test]
fn only_one_of_two_concurrent_creations_succeeds() {
    let shards = Shards::start(&[1, 1], &options());
    let [first, second] =
        race(["shards create @0 @1", "shards create @1 @0"].map(|arguments| shards.command(arguments)));
    assert_ne!(first, second);
    shards.assert_one_owner();
}

/// Runs both commands at once, and returns which have succeeded.
fn race(commands: [Command; 2]) -> [bool; 2] {
    let runs = commands
        .map(|mut command| std::thread::spawn(move || program::run(&mut command, b"").code == Some(0)));
    runs.map(|run| run.join().unwrap())
}

#[test]
fn a_copy_of_a_living_shard_cannot_join() {
    let mut shards = Shards::created(&[1, 1], &options());
    let copy = Shard::new(1, &options(), None);
    shards[1].primary().stop();
    files::copy(&shards[1].nodes()[0].data, &copy.nodes()[0].data);
    shards.all.push(copy);
    shards.all.iter_mut().for_each(Shard::start);
    assert!(
        shards
            .idemctl("shards add @2 --to @0")
            .stderr
            .contains("a copy of another shard")
    );
    // The same directory at a new address is welcome.
    shards.all.remove(1).primary().kill();
    shards.add(1);
    shards.move_slots(0, 1, "0");
}

#[test]
fn the_target_of_a_hand_over_cannot_be_removed() {
    let gate = Gate::default();
    let shards = Shards::of([0; 3].map(|_| Shard::new(1, &options(), Some(&gate))));
    shards.create(&[0, 2]);
    shards.add(1);
    let target = shards[1].id();
    gate.hold(|message| announces(message, Change::Given));
    move_until_held(&shards, &gate, "0");
    shards[1].primary().kill();
    assert!(
        shards
            .idemctl(&format!("shards remove @2 {target}"))
            .stderr
            .contains("takes part in the move")
    );
    assert_eq!(shards[2].record().layout.standing(target), Some(Standing::Active));
    assert!(shards.idemctl("status @2").stdout.contains("critical: moving"));
}

#[test]
fn an_old_copy_from_a_hand_over_keeps_its_keys() {
    let (mut shards, gate) = gated([1, 1]);
    shards[0].primary().ask(&format!("SET {} v", key_in("k", "0")));
    gate.hold(|message| announces(message, Change::Given));
    move_until_held(&shards, &gate, "0");
    shards[1].primary().kill();
    let (data, old) = (
        shards[1].nodes()[0].data.clone(),
        files::tree(&shards[1].nodes()[0].data),
    );
    gate.release();
    shards[1].start();
    shards.assert_one_owner();
    shards[1].primary().kill();
    files::restore(&data, &old);
    shards[1].start();
    let target = shards[1].primary();
    wait_until("the old copy knows", || {
        target
            .server()
            .stderr()
            .contains("its log is missing that record")
    });
    assert_eq!(target.number("shard_foreign_keys"), 1);
    assert!(shards.idemctl("status @0").stdout.contains("no-owner"));
}

/// Another shard may have adopted the slots meanwhile.
#[test]
fn a_start_serves_no_slot_before_it_has_tried_the_other_shards() {
    let (mut shards, gate) = gated([1, 1]);
    shards[0].primary().kill();
    gate.hold(|message| matches!(message, ShardMessage::Hint(_)));
    let began = Instant::now();
    shards[0].start();
    let command = format!("SET {} v", key_in("k", "0"));
    wait_until("the shard serves", || shards[0].primary().ask(&command) == "OK");
    assert!(began.elapsed() >= idem_shard::PAUSE_MAX);
}

#[test]
fn a_successor_that_dies_within_its_adoption_is_replaced() {
    let shards = Shards::start(&[1; 4], &options());
    shards.create(&[0, 1]);
    shards.add(2);
    let (dead, successor) = (shards[1].id(), shards[2].id());
    [1, 2]
        .into_iter()
        .for_each(|index| shards[index].primary().kill());
    name_successor(&shards, dead, successor, None);
    wait_until("the successor is down", || {
        shards[0]
            .primary()
            .ask("CLUSTER NODES")
            .matches("disconnected")
            .count()
            == 2
    });
    shards.run(&format!("shards adopt @3 --replaces {successor} --to @0"));
    shards.assert_one_owner();
}

/// Does the first step of an adoption at shard 0, as an idemctl that dies then.
fn name_successor(shards: &Shards, dead: ShardId, successor: ShardId, node: Option<&Node>) {
    let (mut layout, mut bytes) = (shards[0].record().layout, Vec::new());
    layout.shards.extend(node.map(|node| {
        let (host, port, peer_port) = (node.address.ip().to_string(), node.address.port(), node.peer_port);
        (
            successor,
            ShardEntry::new(vec![ShardNode {
                id: NodeId::default(),
                host,
                port,
                peer_port,
            }]),
        )
    }));
    layout
        .shards
        .get_mut(&dead)
        .unwrap()
        .set_standing(Standing::Replaced(successor));
    layout.encode(&mut bytes);
    let merged = shards[0].primary().client().call(&[b"SHARDS", b"MERGE", &bytes]);
    assert_eq!(text(&merged.unwrap()), "OK");
}

#[test]
fn an_interrupted_adoption_can_be_repeated() {
    for is_restored in [true, false] {
        let mut shards = Shards::created(&[1, 1], &options());
        let (dead, data) = (shards[1].id(), shards[1].nodes()[0].data.clone());
        shards[1].primary().kill();
        wait_until("the dead shard is down", || {
            shards[0].primary().number("shard_slots_down") > 0
        });
        if is_restored {
            restore(&mut shards, &data);
        } else {
            shards.all.push(Shard::new(1, &options(), None));
        }
        shards[2].start();
        name_successor(&shards, dead, shards[2].id(), Some(shards[2].primary()));
        if !is_restored {
            shards.add(2);
            assert!(
                shards
                    .idemctl("shards rebalance @0")
                    .stderr
                    .contains("was interrupted")
            );
            shards.move_slots(0, 2, "0");
        }
        shards.run("shards adopt @2 --to @0");
        shards.assert_one_owner();
    }
}

/// Goes back in time. The shards 3 to 5 adopt the slots that 0 to 2 had before `abandoned`.
fn restored_to_before(abandoned: impl FnOnce(&mut Shards)) -> Shards {
    let mut shards = Shards::created(&[1, 1, 1], &options());
    for index in 0..3 {
        let data = shards[index].nodes()[0].data.clone();
        restore(&mut shards, &data);
    }
    abandoned(&mut shards);
    let nodes = shards.all.iter().flat_map(Shard::nodes);
    nodes.filter(|node| node.is_running()).for_each(Node::kill);
    (3..6).for_each(|index| shards[index].start());
    shards.run("shards adopt @3 @4 @5 --all-lost");
    shards
}

/// Kills a shard, and returns its id when the `others` have noticed.
fn lose(shards: &Shards, index: usize, others: &[usize]) -> ShardId {
    let (id, slots) = (shards[index].id(), shards[index].record().owned.len() as u64);
    shards[index].primary().kill();
    wait_until("the dead shard is down", || {
        others
            .iter()
            .all(|other| shards[*other].primary().number("shard_slots_down") == slots)
    });
    id
}

/// Asserts that a command changes nothing. The shards `late` start while it runs, if they are down.
#[track_caller]
fn assert_refused(shards: &mut Shards, arguments: &str, late: &[usize], reason: &str) {
    let (layout, mut command) = (shards[5].record().layout, shards.command(arguments));
    let run = std::thread::spawn(move || program::run(&mut command, b""));
    late.iter().for_each(|index| shards[*index].start());
    let output = run.join().unwrap();
    assert!(
        output.code == Some(2) && output.stderr.contains(reason),
        "{output:?}"
    );
    assert_eq!(shards[5].record().layout, layout);
}

#[test]
#[ignore = "slow"]
fn a_backup_from_an_abandoned_history_changes_nothing() {
    // Its shard has taken a slot that a living shard owns, or has given one to a shard that is replaced.
    for (slot, owner) in [("0", 0), ("6000", 1)] {
        let mut shards = restored_to_before(|shards| {
            for source in [owner, 1 - owner, owner] {
                shards.move_slots(source, 1 - source, slot);
            }
        });
        let data = shards[1].nodes()[0].data.clone();
        restore(&mut shards, &data);
        shards[6].start();
        let adopt = format!("shards adopt @6 --replaces {} --to @5", lose(&shards, 4, &[3, 5]));
        assert_refused(&mut shards, &adopt, &[], "different histories");
        shards[3].primary().kill();
        assert_refused(&mut shards, &adopt, &[3], "different histories");
    }
}

#[test]
fn a_shard_from_an_abandoned_history_cannot_join() {
    let mut shards = restored_to_before(|shards| {
        shards.all.push(Shard::new(1, &options(), None));
        shards[6].start();
        shards.add(6);
        for (source, target) in [(0, 6), (6, 0), (0, 6)] {
            shards.move_slots(source, target, "0");
        }
    });
    shards[6].start();
    assert_refused(&mut shards, "shards add @6 --to @5", &[], "different histories");
    shards[3].primary().kill();
    assert_refused(&mut shards, "shards add @6 --to @5", &[], "different histories");
}

#[test]
fn a_shard_that_returns_while_adopt_waits_is_not_replaced() {
    let mut shards = Shards::start(&[1; 6], &options());
    shards.create(&[0, 1, 5]);
    let adopt = format!("shards adopt @2 --replaces {} --to @5", lose(&shards, 0, &[5]));
    shards[1].primary().kill();
    assert_refused(&mut shards, &adopt, &[0, 1], "stop all its nodes");
}

#[test]
fn a_target_that_changes_its_address_at_the_hand_over_is_welcome() {
    let (mut shards, gate) = gated([1, 1]);
    gate.hold(|message| announces(message, Change::Owned));
    move_until_held(&shards, &gate, "0");
    let (moved, old) = (Shard::new(1, &options(), None), shards.all.remove(1));
    old.primary().kill();
    files::copy(&old.nodes()[0].data, &moved.nodes()[0].data);
    gate.cut();
    gate.release();
    shards.all.push(moved);
    shards[1].start();
    shards.add(1);
    shards.assert_one_owner();
    assert!(shards[1].record().owned.contains(0));
}

#[test]
#[ignore = "slow"]
fn concurrent_creations_with_one_common_shard_never_make_one_deployment() {
    for common in 0..3 {
        let mut shards = Shards::start(&[1; 3], &options());
        shards.all.sort_by_key(Shard::id);
        let others = [(common + 1) % 3, (common + 2) % 3];
        let [first, second] =
            race(others.map(|other| shards.command(&format!("shards create @{common} @{other}"))));
        assert_ne!(first, second);
        let loser = others[usize::from(first)];
        shards.idemctl(&format!("shards add @{loser} --to @{common}"));
        let (own, other) = (shards[common].record(), shards.all.remove(loser));
        let has_slots = other.primary().number("shard_slots") > 0;
        assert!(!has_slots || other.record().layout.deployment != own.layout.deployment);
    }
}

#[test]
fn a_leftover_source_of_a_hand_over_cannot_join() {
    let gate = Gate::default();
    let mut shards = Shards::of([0; 2].map(|_| Shard::new(1, &options(), Some(&gate))));
    shards.create(&[1]);
    let data = shards[1].nodes()[0].data.clone();
    restore(&mut shards, &data);
    shards.run("shards add @0 --to @1");
    shards.move_slots(1, 0, "0");
    gate.hold(|message| announces(message, Change::Given));
    move_until_held(&shards, &gate, "0");
    (0..2).for_each(|index| shards[index].primary().kill());
    gate.cut();
    gate.release();
    shards[2].start();
    shards.run("shards adopt @2 --all-lost");
    // The version of its slot is that of the adoption. It would take the slot back from a replaced target.
    shards[0].start();
    let adopt = format!("shards adopt @0 --replaces {} --to @2", shards[2].id());
    for (arguments, reason) in [
        ("shards add @0 --to @2", "different histories"),
        (&adopt, "not active here"),
    ] {
        let output = shards.idemctl(arguments);
        assert!(output.stderr.contains(reason), "{output:?}");
    }
    assert_eq!(shards[2].record().layout.standing(shards[0].id()), None);
}

#[test]
#[ignore = "slow"]
fn idemctl_spreads_no_uncommitted_record() {
    let shards = Shards::start(&[3, 1, 1], &options());
    shards.create(&[0, 1]);
    let (cluster, target) = (shards[0].cluster(), shards[1].id());
    let primary = cluster.wait_until_whole();
    cluster
        .others(primary)
        .iter()
        .for_each(|index| cluster[*index].pause());
    let mut client = cluster[primary].client();
    client
        .send_raw(format!("SHARDS MOVE {target} 0\r\n").as_bytes())
        .unwrap();
    wait_until("the record waits for its commit", || {
        cluster[primary].ask("SHARDS STATE").contains("committed :0")
    });
    let output = shards.idemctl(&format!(
        "shards add @2 --to {} --timeout 1s",
        cluster[primary].address
    ));
    assert!(output.stderr.contains("has not committed"), "{output:?}");
    assert_eq!(
        shards[1].record().layout.standing(shards[2].id()),
        None,
        "{output:?}"
    );
    assert!(
        shards
            .idemctl("shards rebalance @2")
            .stderr
            .contains("belongs to no deployment")
    );
}

#[test]
fn a_backup_right_after_a_change_has_its_record() {
    let mut shards = Shards::created(&[1], &options());
    let data = shards[0].nodes()[0].data.clone();
    restore(&mut shards, &data);
    shards[0].primary().kill();
    shards[1].start();
    shards.run("shards adopt @1 --all-lost");
}
