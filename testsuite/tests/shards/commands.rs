//! The owner check, the replies that cluster clients read, and the options of a shard.

use idem_protocol::slot::slot;
use idem_testsuite::cluster::{Cluster, WITNESS};
use idem_testsuite::nodes::{Node, options, text};
use idem_testsuite::process::Timeouts;
use idem_testsuite::process::{Client, program};
use idem_testsuite::shards::{Shard, Shards, key_in};
use idem_testsuite::site::Site;
use idem_testsuite::wait::wait_until;

#[track_caller]
fn check(node: &Node, commands: &str, start: &str) {
    let reply = node.ask(commands);
    assert!(
        reply.trim_start_matches('-').starts_with(start),
        "{commands}: {reply}"
    );
}

#[test]
fn each_node_runs_only_the_commands_of_its_slots() {
    let shards = Shards::start(&[3, 1], &options());
    let single = shards[1].primary();
    check(single, "GET k", "CLUSTERDOWN");
    assert_eq!(single.ask("CLUSTER SLOTS"), "[]");
    assert!(single.ask("CLUSTER INFO").contains("cluster_state:fail"));
    shards.create(&[0, 1]);
    shards.create(&[0, 1]);
    assert_eq!(shards.idemctl("shards create @1 @0").code, Some(2));

    let cluster = shards[0].cluster();
    let index = cluster.wait_until_whole();
    let (primary, replica) = (&cluster[index], &cluster[cluster.others(index)[0]]);
    let (low, high) = (key_in("k", "8191"), key_in("k", "8192"));
    let moved = |key: &str, node: &Node| format!("MOVED {} {}", slot(key.as_bytes()), node.address);
    for (node, key) in [(single, &low), (replica, &low)] {
        wait_until("the hints name the primary", || {
            node.ask(&format!("GET {key}")).ends_with(&moved(key, primary))
        });
    }
    check(
        primary,
        &format!("IDEM {high} BEGIN f o 1000"),
        &moved(&high, single),
    );
    check(primary, &format!("SET {low} v"), "OK");
    assert_eq!(replica.ask(&format!("READONLY; GET {low}")), "OK; v");
    for undo in ["READWRITE", "RESET"] {
        assert!(
            replica
                .ask(&format!("READONLY; {undo}; GET {low}"))
                .ends_with(&moved(&low, primary))
        );
    }
    assert!(
        replica
            .ask(&format!("READONLY; DEL {low}"))
            .ends_with(&moved(&low, primary))
    );

    let zero = key_in("k", "0");
    check(primary, &format!("MGET {low} {zero}"), "CROSSSLOT");
    check(
        primary,
        &format!("MULTI; SET {{{low}}}a 1; SET {{{low}}}b 2; EXEC"),
        "OK; QUEUED; QUEUED; [OK OK]",
    );
    assert!(
        primary
            .ask(&format!("MULTI; DEL {low}; DEL {zero}; EXEC"))
            .contains("CROSSSLOT")
    );
    assert!(
        primary
            .ask(&format!("MULTI; DEL {low}; DEL {high}; EXEC"))
            .contains("MOVED")
    );
    assert_eq!(
        primary.ask(&format!(
            "GET {low}; DBSIZE; CLUSTER COUNTKEYSINSLOT 8191; SELECT 0"
        )),
        "v; :3; :3; OK"
    );
    check(primary, "SELECT 1", "ERR SELECT is not allowed");
    check(
        single,
        "REPLICAOF NO ONE",
        "ERR REPLICAOF is not allowed on a shard",
    );
    check(single, "CONFIG SET sync-replicas 1", "ERR CONFIG SET failed");
    check(
        single,
        "CLUSTER MEET 127.0.0.1 1",
        "ERR unknown subcommand 'MEET'",
    );
    for bad in [
        "SHARDS MERGE x",
        "SHARDS ADOPT x",
        "SHARDS MOVE x 1",
        &format!("SHARDS MOVE {} 1", shards[0].id()),
    ] {
        check(single, bad, "ERR");
    }

    for node in shards.all.iter().flat_map(|shard| shard.nodes()) {
        assert_eq!(
            (node.info("redis_mode"), node.info("cluster_enabled")),
            ("cluster".into(), "1".into())
        );
        let nodes = node.ask("CLUSTER NODES");
        let own = nodes.lines().find(|line| line.contains("myself")).unwrap();
        assert!(
            own.contains(&format!("{} {}@", node.ask("CLUSTER MYID"), node.address)),
            "{nodes}"
        );
    }
    // Clients reject a map with holes, and ioredis waits while the state is `fail`.
    single.kill();
    wait_until("the shard is down", || {
        primary.ask("CLUSTER INFO").contains("cluster_slots_fail:8192")
    });
    assert!(primary.ask("CLUSTER INFO").contains("cluster_state:ok"));
    assert!(
        primary
            .ask("CLUSTER SLOTS")
            .contains(&format!(":8192 :16383 [127.0.0.1 :{}", single.address.port()))
    );
    let status = shards.idemctl("status @0,");
    assert!(
        status.code == Some(2) && status.stdout.contains("shard-down"),
        "{status:?}"
    );
}

#[test]
fn a_directory_with_data_becomes_the_only_shard_and_stays_one() {
    let mut shards = Shards::start(&[1, 1], &options());
    let node = &mut shards[0].nodes_mut()[0];
    let (plain, sharded) = (options().port(node.address.port()), node.options.clone());
    let restart = |node: &mut Node, options, commands| {
        node.stop();
        node.options = options;
        node.start();
        node.ask(commands)
    };
    restart(node, plain.clone(), "SET a 1; SET b 2; SELECT 1; SET c 3");
    assert!(restart(node, sharded.clone(), "DBSIZE; KEYS *; FLUSHALL").starts_with(":0; []; -ERR"));
    assert!(
        shards
            .idemctl("shards create @0")
            .stderr
            .contains("outside database 0")
    );
    let node = &mut shards[0].nodes_mut()[0];
    restart(node, plain.clone(), "SELECT 1; FLUSHDB");
    restart(node, sharded, "PING");
    assert!(
        shards
            .idemctl("shards create @1 @0")
            .stderr
            .contains("must be the only shard")
    );
    shards.create(&[0]);
    assert_eq!(shards[0].primary().ask("GET a; DBSIZE; SAVE"), "1; :2; OK");

    // The record is in the snapshot, and then only there.
    let node = &mut shards[0].nodes_mut()[0];
    assert_eq!(restart(node, node.options.clone(), "GET b"), "2");
    node.stop();
    let failure = node.refused_start_with(&plain);
    assert!(
        failure.code() == 2 && failure.stderr.contains("--shard yes"),
        "{}",
        failure.stderr
    );
}

#[test]
fn a_transaction_is_checked_again_after_a_move() {
    let shards = Shards::created(&[1, 1], &options());
    let (key, other) = (key_in("k", "5"), key_in("k", "6"));
    let (mut queued, mut watching) = (shards[0].primary().client(), shards[0].primary().client());
    queued.ask("MULTI");
    queued.ask(&format!("SET {key} v"));
    watching.ask(&format!("WATCH {key}"));
    watching.ask("MULTI");
    watching.ask(&format!("SET {other} v"));
    shards.move_slots(0, 1, "5");
    assert!(queued.ask("EXEC").as_error().unwrap().starts_with("MOVED 5 "));
    watching.ask("EXEC");
    assert_eq!(
        shards
            .all
            .iter()
            .map(|shard| shard.primary().ask("DBSIZE"))
            .collect::<String>(),
        ":0:0"
    );
}

#[test]
#[ignore = "slow"]
fn idemctl_finds_and_resolves_operations_on_every_shard() {
    let shards = Shards::created(&[1, 1], &options());
    let keys = [key_in("k", "0-8191"), key_in("k", "8192-16383")];
    let mut router = shards.router();
    for key in &keys {
        let begin = format!("IDEM {key} BEGIN f dead 600000 HOLD 1");
        wait_until("the hold has ended", || {
            router.ask(&begin).starts_with("[abandoned")
        });
    }
    let pending = shards.run("pending @0 --abandoned --json");
    assert!(
        keys.iter().all(|key| pending.contains(&format!("\"{key}\""))),
        "{pending}"
    );
    let status: serde_json::Value = serde_json::from_str(&shards.idemctl("status @0 --json").stdout).unwrap();
    assert_eq!(status["operations"]["pending"], 2);
    assert_eq!(
        (&status["shards"][1]["slots"], &status["shards"][1]["keys"]),
        (&"8192-16383".into(), &1.into())
    );
    for key in &keys {
        assert!(shards.run(&format!("inspect @0 {key}")).contains("abandoned"));
        shards.run(&format!("resolve @0 {key} --owner dead --abort"));
    }
    assert_eq!(shards.run("pending @1 --json"), "");

    let begin = format!("IDEM {} BEGIN f dead 600000 HOLD 1", keys[0]);
    wait_until("the hold has ended", || {
        router.ask(&begin).starts_with("[abandoned")
    });
    shards[1].primary().kill();
    for command in ["pending @0", "resolve @0 --prefix k --postpone 1h"] {
        let output = shards.idemctl(&format!("{command} --timeout 2s"));
        let is_partial = output.stdout.contains(&keys[0]) && output.stderr.contains("incomplete");
        assert!(output.code == Some(2) && is_partial, "{output:?}");
    }
}

#[test]
fn the_users_of_the_manual_see_all_shards() {
    let site = Site::create();
    let shards = Shards::start(&[1, 1], &site.with_users(options()));
    let idemctl = |user: &str, arguments: &str| {
        let mut command = shards.command(&format!("{arguments} --user {user}"));
        program::run(command.env("REDISCLI_AUTH", format!("CHANGE-{user}")), b"")
    };
    assert_eq!(idemctl("operator", "shards create @0 @1").code, Some(0));
    let key = key_in("payments:", "16383");
    shards[1].primary().ask(&format!(
        "IDEM {key} BEGIN f o 600000; IDEM {key} COMPLETE f o receipt"
    ));
    let inspected = idemctl("payments", &format!("inspect @0 {key}"));
    assert!(inspected.stdout.contains("completed"), "{inspected:?}");
    shards[1].primary().kill();
    for (user, kind) in [("monitoring", "shard-down"), ("payments", "shards-unknown")] {
        let status = idemctl(user, "status @0");
        assert!(
            status.code == Some(2) && status.stdout.contains(kind),
            "{status:?}"
        );
    }
}

#[test]
fn a_primary_without_members_gives_clients_no_map() {
    let shards = Shards::created(&[3], &options());
    let cluster = shards[0].cluster();
    let primary = cluster.wait_until_whole();
    cluster.kill_together(cluster.others(primary));
    cluster[primary].set_timeouts(Timeouts::REAL);
    wait_until("the primary has noticed", || {
        cluster[primary]
            .try_ask("CLUSTER SLOTS")
            .is_some_and(|reply| reply.starts_with("-CLUSTERDOWN"))
    });
}

/// A client must get the port of the protocol that it speaks.
#[test]
fn redirects_and_maps_have_the_clients_kind_of_port() {
    let site = Site::create();
    let both = options().identity(&site.identity).option("tls-port", "0");
    let shards = Shards::of([&both, &both].map(|options| Shard::new(1, options, None)));
    let secure = |index: usize| shards[index].primary().server().ready().tls.unwrap();
    let (secure, plain) = ([0, 1].map(secure), shards[1].primary().address);
    shards.create(&[0, 1]);
    for (source, tls, own, other) in [
        (secure[0], Some(site.identity.tls()), secure[1], plain),
        (shards[0].primary().address, None, plain, secure[1]),
    ] {
        let connect = || Client::connect_with(source, tls.as_ref()).unwrap();
        let command = format!("GET {}", key_in("k", "16383"));
        // The server closes a connection that keeps getting MOVED, so each attempt has its own.
        wait_until("the redirect has the right port", || {
            text(&connect().ask(&command)) == format!("-MOVED 16383 {own}")
        });
        let mut client = connect();
        let [slots, nodes] = ["CLUSTER SLOTS", "CLUSTER NODES"].map(|command| text(&client.ask(command)));
        assert!(
            slots.contains(&format!(":{} ", own.port())) && !slots.contains(&format!(":{} ", other.port())),
            "{slots}"
        );
        assert!(nodes.contains(&format!(" {own}@")), "{nodes}");
        let map = text(&client.ask("CLUSTER SHARDS"));
        assert!(
            map.contains(&format!(" port :{} ", plain.port()))
                && map.contains(&format!("tls-port :{} ", secure[1].port())),
            "{map}"
        );
    }
}

#[test]
fn a_witness_redirects_and_is_in_no_map() {
    let sharded = options().option("shard", "yes");
    let three = Shard::Three(Box::new(Cluster::of(Cluster::nodes(&sharded)).witness()));
    let shards = Shards::of([three, Shard::new(1, &options(), None)]);
    let witness = &shards[0].nodes()[WITNESS];
    shards.run(&format!("shards create {} @1", witness.address));
    shards.move_slots(1, 0, "16383");
    for (slot, owner) in [("0", 0), ("16383", 0), ("16382", 1)] {
        wait_until("the witness redirects", || {
            witness.ask(&format!("GET {}", key_in("k", slot)))
                == format!("-MOVED {slot} {}", shards[owner].primary().address)
        });
    }
    assert!(
        !witness
            .ask("CLUSTER SLOTS")
            .contains(&format!(":{} ", witness.address.port()))
    );
    shards.run(&format!("status {} --wait", witness.address));
}

#[test]
fn a_shard_with_another_secret_gets_no_key() {
    let [one, other] = [Site::create(), Site::create()];
    std::fs::write(&other.secret_file, "the secret of another site\n").unwrap();
    let shards = Shards::of([&one, &other].map(|site| {
        Shard::new(
            1,
            &options().option("cluster-secret-file", &site.secret_file),
            None,
        )
    }));
    shards.create(&[0]);
    assert_eq!(shards[0].primary().ask("SET k v"), "OK");
    wait_until("idemctl names the secret", || {
        let added = shards.idemctl("shards add @1 --to @0 --timeout 1s");
        assert_ne!(added.code, Some(0));
        added.stderr.contains("secret")
    });
    shards.begin_move(0, 1, "0-16383");
    wait_until("the move has failed", || shards[0].record().open.is_none());
    assert_eq!(shards[0].primary().ask("GET k"), "v");
    assert_eq!(shards[1].primary().number("shard_foreign_keys"), 0);
}
