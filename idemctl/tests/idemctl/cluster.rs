//! `status`, `failover` and `nodes` against real clusters. The golden files cover the states that are hard to cause.

use idem_harness::cluster::Cluster;
use idem_harness::nodes::{Node, options, with_shifted_clock};
use idem_harness::process::Timeouts;
use idem_harness::wait::wait_until;

use crate::support::{check, idemctl, json_lines, run, shell};

/// Waits until `status` shows `state` for `subject`. Returns the kinds of all problems.
#[track_caller]
fn wait_for_state(asked: &Node, subject: &Node, state: &str) -> String {
    let mut problems = String::new();
    wait_until(&format!("status shows {state}"), || {
        let output = idemctl(asked, "status ADDR --json");
        json_lines(&output).iter().any(|status| {
            problems = status["problems"].to_string();
            let mut nodes = status["nodes"].as_array().unwrap().iter();
            output.code == Some(2)
                && nodes.any(|node| node["address"] == subject.address.to_string() && node["state"] == state)
        })
    });
    problems
}

#[test]
fn status_shows_a_node_that_has_just_hung_as_down() {
    let cluster = Cluster::three(&options().real_timeouts());
    let primary = cluster.primary();
    let [asked, _] = cluster.others(primary);
    cluster[primary].pause();
    let output = idemctl(&cluster[asked], "status ADDR --json");
    let problems = json_lines(&output)[0]["problems"].to_string();
    assert!(problems.contains("The node does not answer"), "{problems}");
}

#[test]
fn status_follows_a_cluster_from_its_forming_to_the_loss_of_its_majority() {
    let mut cluster = Cluster::of(Cluster::nodes(&options()));
    cluster[0].start();
    assert!(wait_for_state(&cluster[0], &cluster[0], "forming").contains("no-primary"));
    check(
        &idemctl(&cluster[0], "status ADDR --wait --timeout 300ms"),
        2,
        "waiting: no-primary",
    );
    check(
        &idemctl(&cluster[0], "pending ADDR --timeout 300ms"),
        1,
        "found no primary",
    );
    cluster[1].start();
    cluster[2].start();
    check(
        &idemctl(&cluster[0], "status ADDR --wait"),
        0,
        "Cluster idem: healthy",
    );

    let primary = cluster.wait_until_whole();
    let [second, third] = cluster.others(primary);
    // Another spelling of an address does not add a node.
    let output = idemctl(
        &cluster[third],
        &format!("status localhost:{} --json --wait", cluster[third].address.port()),
    );
    assert_eq!(
        json_lines(&output)[0]["nodes"].as_array().unwrap().len(),
        3,
        "{output:?}"
    );
    cluster[second].kill();
    wait_for_state(&cluster[third], &cluster[second], "down");
    check(&idemctl(&cluster[second], "status ADDR"), 1, "cannot connect");
    check(
        &idemctl(
            &cluster[second],
            &format!("pending ADDR,{}", cluster[third].address),
        ),
        0,
        "0 unfinished",
    );
    let primary = cluster.primary();
    cluster[3 - primary - second].kill();
    assert!(wait_for_state(&cluster[primary], &cluster[primary], "noreplicas").contains("no-primary"));
}

#[test]
fn failover_returns_when_the_new_primary_serves() {
    let cluster = Cluster::three(&options());
    let old = cluster.primary();
    let [asked, wanted] = cluster.others(old);
    let to = |node: &str| idemctl(&cluster[asked], &format!("failover ADDR --to {node}"));
    check(
        &to(&cluster[old].address.to_string()),
        0,
        "is the primary of epoch",
    );
    check(&to("nowhere:1"), 1, &cluster[old].info("cluster_node_id"));
    check(
        &idemctl(&cluster[asked], "failover ADDR --force"),
        2,
        "without a primary",
    );
    assert_eq!(cluster.primary(), old);
    // An overloaded primary may give up a switchover. Its error reply would outlast the test's patience.
    let succeeds = |flags: &str| {
        let line = format!("timeout 6 idemctl failover {} {flags}", cluster[asked].address);
        run(shell(cluster[asked].dir.path()).arg(line)).code == Some(0)
    };
    let id = cluster[wanted].info("cluster_node_id");
    wait_until("the switchover succeeds", || {
        succeeds(&format!("--to {}", &id[..8]))
    });
    assert_eq!(cluster[wanted].ask("IDEM k BEGIN f o 600000"), "[acquired]");
    let mut before = wanted;
    wait_until("any other member takes over", || {
        before = cluster.wait_until_whole();
        succeeds("")
    });
    assert_ne!(cluster.primary(), before);
}

#[test]
fn the_suggested_command_forces_a_member_that_waits() {
    let mut cluster = Cluster::with_witness(&options());
    cluster.kill_together(0..3);
    // The failover timeout also bounds FAILOVER FORCE, which must succeed on a busy machine too.
    let timeouts = Timeouts {
        member_ms: 5000,
        failover_ms: 6000,
        ..Timeouts::REAL
    };
    cluster[1].options = cluster[1].options.clone().timeouts(timeouts);
    cluster[1].start();
    cluster[2].start();
    // The witness's first report restarts the member's wait.
    wait_until("the member has heard the witness", || {
        cluster[1].ask("NODES").contains("state witness")
    });
    cluster[1].wait_for("cluster_waits_for_member", "1");
    let mut suggestion = None;
    wait_until("status suggests a command", || {
        let status = idemctl(&cluster[2], "status ADDR").stdout;
        suggestion = status
            .lines()
            .find_map(|line| Some(line.split_once("$ idemctl ")?.1.to_owned()));
        suggestion.is_some()
    });
    check(
        &idemctl(&cluster[2], &suggestion.unwrap()),
        0,
        &format!("{} is the primary", cluster[1].address),
    );
}

#[test]
fn a_node_is_added_and_another_one_removed() {
    let cluster = Cluster::three(&options());
    let primary = cluster.primary();
    let [asked, old] = cluster.others(primary).map(|index| &cluster[index]);
    let mut new = Node::new("fourth", options());
    let list = [&cluster[primary], asked, &new]
        .map(Node::cluster_address)
        .join(",");
    new.options = new.options.clone().option("cluster-nodes", list);
    new.start();
    new.wait_for("cluster_state", "forming");
    for _ in 0..2 {
        check(
            &idemctl(asked, &format!("nodes add ADDR {}", new.cluster_address())),
            0,
            &new.info("cluster_node_id"),
        );
    }
    check(
        &idemctl(asked, &format!("nodes remove ADDR {}", cluster[primary].address)),
        2,
        "run `idemctl failover` first",
    );
    check(
        &idemctl(asked, &format!("nodes remove ADDR {}", old.address)),
        0,
        "3 voters remain",
    );
    wait_for_state(old, old, "removed");
    old.stop();
    check(&idemctl(asked, "status ADDR --wait"), 0, &new.address.to_string());
}

#[test]
fn a_replica_leads_to_its_primary_and_two_primaries_stop_every_change() {
    let primary = Node::primary(options());
    let replica = Node::replica(primary.address, options());
    replica.catch_up(&primary);
    primary.ask("IDEM k BEGIN f o 600000");
    check(
        &idemctl(&primary, "status ADDR --wait"),
        0,
        &replica.address.to_string(),
    );
    check(&idemctl(&replica, "failover ADDR"), 1, "not a cluster node");
    check(
        &idemctl(&replica, "resolve ADDR k --postpone 1d --force"),
        0,
        "postponed",
    );
    replica.promote();
    let both = format!("ADDR,{} --timeout 300ms", primary.address);
    check(
        &idemctl(&replica, &format!("status {both}")),
        2,
        "several-primaries",
    );
    check(
        &idemctl(
            &replica,
            &format!("resolve {both} k --owner dead --abort --force"),
        ),
        1,
        "more than one primary",
    );
}

#[test]
#[ignore = "needs faketime"]
fn status_names_the_voter_with_a_wrong_clock() {
    let mut cluster = Cluster::of(Cluster::nodes(&options())).witness();
    // Half a minute is within the limit.
    for (node, offset) in cluster.nodes[1..].iter_mut().zip(["+30", "-150"]) {
        node.options = with_shifted_clock(node.options.clone(), offset);
    }
    let cluster = cluster.start();
    let title = format!("clock on {}", cluster[2].address);
    wait_until("status names the clock", || {
        let output = idemctl(&cluster[0], "status ADDR");
        output.code == Some(2) && output.stdout.contains(&title) && output.stdout.contains("behind")
    });
    assert!(
        !cluster[cluster.primary()]
            .info("cluster_wrong_clocks")
            .contains(',')
    );
}

/// The slow clock wins the vote of two. The third node never learns the cluster's time, so the next vote jumps ahead.
#[test]
#[ignore = "needs faketime"]
fn a_slow_clock_that_wins_a_vote_is_blamed_and_its_correction_repeats_no_operation() {
    let two_days_behind = with_shifted_clock(options(), "-172800");
    let mut cluster = Cluster::three(&two_days_behind);
    cluster.kill_together(0..3);
    let correct = |node: &mut idem_harness::nodes::Node| {
        idem_harness::nodes::reboot(node);
        node.options = with_shifted_clock(node.options.clone(), "+0");
    };
    cluster.nodes[1..].iter_mut().for_each(correct);
    cluster[0].start();
    cluster[1].start();
    cluster.set_timeouts(Timeouts::REAL);
    cluster.wait_for_members(2);
    cluster.set_timeouts(Timeouts::PATIENT);
    let [slow, right] = [0, 1].map(|index| format!("clock on {}", cluster[index].address));
    wait_until("status names the slow clock", || {
        let status = idemctl(&cluster[0], "status ADDR").stdout;
        assert!(!status.contains(&right), "{status}");
        status.contains(&slow) && status.contains("behind")
    });
    let primary = &cluster[cluster.primary()];
    assert_eq!(primary.info("idem_horizon_cause"), "new_deployment");
    let began = std::time::Instant::now();
    primary.ask("IDEM paid BEGIN f o 86400000 HOLD 600000 KEEP AGE 0; IDEM paid COMPLETE f o receipt");

    cluster.kill_together(0..2);
    correct(&mut cluster[0]);
    let cluster = cluster.start();
    let primary = &cluster[cluster.primary()];
    let retry = format!(
        "IDEM paid BEGIN f p 86400000 HOLD 600000 KEEP AGE {}",
        began.elapsed().as_millis()
    );
    assert_eq!(primary.ask(&retry), "[pending]");
    let status = idemctl(primary, "status ADDR").stdout;
    for text in ["(long_stop)", "max-downtime-seconds", "--down-since"] {
        assert!(status.contains(text), "{status}");
    }
}
