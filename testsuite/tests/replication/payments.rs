//! The main job of a pair: no order is charged twice, whatever happens to the primary.
//!
//! A worker without `created_at` pays each order, and a ledger counts the charges. After each fault, a queue delivers all
//! orders again, also to a primary that should not serve. The operator does only what the programs' messages say.

use std::collections::BTreeMap;

use idem_protocol::repl::Message;
use idem_testsuite::nodes::{Node, asynchronous, options, send, stop_and_compare};
use idem_testsuite::pair::Pair;
use idem_testsuite::process::tear;
use idem_testsuite::{files, walctl};

use crate::replication::fixture::{Matcher, Proxy, Report, pair_with, text};

const BATCH: usize = 20;

/// The number of charges of each order.
#[derive(Default)]
struct Shop(BTreeMap<usize, u32>);

impl Shop {
    /// Returns true if the worker has charged the card.
    fn begin(&mut self, node: &Node, order: usize) -> bool {
        let owner = format!("attempt-{}", self.0.get(&order).unwrap_or(&0));
        let is_acquired = node.ask(&format!("IDEM order:{order} BEGIN print {owner} 600000")) == "[acquired]";
        *self.0.entry(order).or_default() += u32::from(is_acquired);
        is_acquired
    }

    fn deliver(&mut self, node: &Node, orders: std::ops::Range<usize>) {
        for order in orders {
            if self.begin(node, order) {
                assert_eq!(self.0[&order], 1, "order {order} was charged twice");
                assert_eq!(node.ask(&complete(order)), ":1");
            }
        }
    }

    fn deliver_again(&mut self, node: &Node) {
        self.deliver(node, 0..self.0.len());
    }

    /// Delivers every order again, and then new ones. The primary must have every result afterwards.
    fn work(&mut self, primary: &Node) {
        primary.wait_for("sync_replicas_missing", "0");
        self.deliver(primary, 0..self.0.len() + BATCH);
        for order in self.0.keys() {
            let reply = primary.ask(&format!("IDEM order:{order} BEGIN print reader 600000"));
            assert_eq!(reply, format!("[completed receipt-{order}]"));
        }
    }
}

fn complete(order: usize) -> String {
    format!("IDEM order:{order} COMPLETE print attempt-0 receipt-{order}")
}

/// Starts the stopped server `old` empty, and merges its directory into `primary`. The merge must give exactly these reasons why records can still be missing.
fn return_as_replica(old: &mut Node, primary: &Node, expected: &[&str]) {
    let saved = old.start_empty(primary.address);
    old.catch_up(primary);
    let merged = walctl::run(
        "merge",
        saved,
        &["--to", &primary.address.to_string(), "--original", "--yes"],
    );
    assert_eq!(crate::merge::support::reasons(&merged), expected);
}

#[test]
fn a_default_pair_charges_no_order_twice() {
    let mut shop = Shop::default();
    let Pair {
        primary: mut a,
        replica: mut b,
    } = Pair::start(options().spilling().option("cluster-name", "idem"));
    shop.work(&a);

    println!("the primary is killed in a write");
    let order = shop.0.len();
    assert!(shop.begin(&a, order));
    // The restart leaves no proof frame due, so the next frame is the completion.
    a.kill_and_start();
    a.wait_for("sync_replicas_missing", "0");
    tear::wait_for_spares(&a.data);
    let offset = tear::next_frame_offset(walctl::verify(&a.data).last());
    tear::limit_writes(a.server().pid(), Some(offset + 60)).unwrap();
    let mut worker = a.client();
    send(&mut worker, &complete(order));
    a.wait_for_log(tear::WRITE_FAILED);
    a.kill();
    assert_eq!(walctl::verify(&a.data).verdict(), "TORN_TAIL");
    a.start();
    a.wait_for("sync_replicas_missing", "0");
    shop.deliver_again(&a);
    assert_eq!(a.ask(&complete(order)), ":1");
    shop.work(&a);

    println!("the primary has its log cut");
    a.kill();
    let used_bytes = tear::next_frame_offset(walctl::verify(&a.data).last());
    files::truncate(&files::segments(&a.data).pop().unwrap(), used_bytes - 2000);
    let refusal = a.refused_start().stderr;
    assert!(
        refusal.find("Does this server have a replica?").unwrap() < refusal.find("walctl repair").unwrap()
    );
    assert!(refusal.contains("Add --from with the directory of a replica"));
    let repaired = walctl::run("repair", &a.data, &["--from", b.data.to_str().unwrap(), "--yes"]);
    assert_eq!(repaired.code, 0, "{repaired:?}");
    let old_copy = files::tree(&a.data);
    a.start();
    shop.work(&a);

    println!("the primary starts on an old copy");
    a.kill();
    files::restore(&a.data, &old_copy);
    a.start();
    b.wait_for("replica_is_ahead", "1");
    shop.deliver_again(&a);
    let next = Report::of([&a, &b]).steps("ahead");
    assert!(next.contains(&format!("Promote {}", b.address)), "{next}");
    assert!(!a.ask("GET k").contains("Start a replica"));
    a.stop();
    b.promote();
    Report::of([&a, &b]).assert_steps("down", &["was promoted", "empty"]);
    // The old copy no longer has the log that the replica has left.
    return_as_replica(&mut a, &b, &["ends_early"]);
    shop.work(&b);

    println!("the primary loses its disk");
    b.kill();
    let lost_disk = files::tree(&b.data);
    b.wipe();
    let promote = format!("Promote {}", a.address);
    Report::of([&a, &b]).assert_steps("no-primary", &[&promote, "empty"]);
    // The operator takes the server for a new one.
    assert_eq!(walctl::run("init", &b.data, &[]).code, 0);
    b.start();
    a.wait_for("replica_is_ahead", "1");
    // The first address decides which server idemctl takes for the foreign one.
    Report::of([&a, &b]).assert_steps("ahead", &["has begun a new log", "stop that server"]);
    Report::of([&b, &a]).assert_steps("foreign", &["has begun a new log", "stop that server"]);
    // The new log serves, but no client with both addresses is led to it.
    for node in [&a, &b] {
        assert_eq!(node.ask("SENTINEL GET-MASTER-ADDR-BY-NAME idem"), "nil");
    }
    b.stop();
    Report::of([&a, &b]).assert_steps("no-primary", &[&promote]);
    a.promote();

    println!("the old primary returns after the promotion");
    files::restore(&b.data, &lost_disk);
    b.start();
    shop.deliver(&b, 0..shop.0.len() + BATCH);
    Report::of([&a, &b]).assert_steps("several-primaries", &[&format!("stop {}", b.address)]);
    b.stop();
    return_as_replica(&mut b, &a, &[]);
    shop.work(&a);

    assert!(shop.0.values().all(|charges| *charges == 1), "{:?}", shop.0);
    stop_and_compare(&a, &b);
}

/// The primary's messages that a new replica awaits: the first copy, the resumed link, the records since, and that it counts.
const JOINING: [Matcher; 4] = [
    |message| matches!(message, Message::LogData { .. }),
    |message| matches!(message, Message::Continue { .. }),
    |message| matches!(message, Message::LogData { .. }),
    |message| matches!(message, Message::Counted(true)),
];

#[test]
fn no_crash_at_any_step_of_a_joining_charges_an_order_twice() {
    for step in 0..JOINING.len() {
        for kills_primary in [false, true] {
            println!("step {step}, kills the primary: {kills_primary}");
            crash_in_joining(step, kills_primary);
        }
    }
}

fn crash_in_joining(last_step: usize, kills_primary: bool) {
    let mut shop = Shop::default();
    let options = options().without("auto-init").option("cluster-name", "idem");
    let [mut primary, mut replica] = ["a", "b"].map(|name| Node::new(name, options.clone()));
    let proxy = Proxy::to(primary.address);
    let source = ["--replicaof", &proxy.address.to_string()];
    assert_eq!(walctl::run("init", &primary.data, &[]).code, 0);
    assert_eq!(walctl::run("init", &replica.data, &source).code, 0);
    primary.start();
    let mut joining = None;
    for message in &JOINING[..=last_step] {
        shop.work(&primary);
        proxy.pause_before(*message);
        joining.get_or_insert_with(|| replica.start_without_waiting());
        proxy.wait_until_paused();
    }
    let has_stored = last_step == JOINING.len() - 1;
    assert_eq!(primary.number("sync_replicas_stored"), u64::from(has_stored));

    if kills_primary {
        primary.kill();
        let reply = text(&replica.client().ask("REPLICAOF NO ONE"));
        assert!(
            reply.starts_with("-LOADING") || reply.contains("FORCE"),
            "{reply}"
        );
        primary.start();
    } else {
        joining = None;
    }
    if has_stored {
        primary.wait_for("sync_replicas_missing", "1");
    } else {
        shop.work(&primary);
    }
    proxy.resume();
    if !kills_primary {
        replica.start();
    }
    let mut pair = Pair { primary, replica };
    pair.wait_until_whole();
    shop.work(&pair.primary);
    pair.primary.kill();
    pair.promote();
    pair.start_replica_empty();
    shop.work(&pair.primary);
    drop(joining);
}

#[test]
fn an_asynchronous_replica_keeps_what_it_had_and_a_merge_returns_it() {
    let mut shop = Shop::default();
    let (mut primary, mut replica) = pair_with(asynchronous().spilling());
    shop.work(&primary);
    primary.pause();
    let old_copy = files::tree(&primary.data);
    primary.resume();
    shop.work(&primary);
    replica.catch_up(&primary);
    primary.kill();
    files::restore(&primary.data, &old_copy);
    primary.start();

    replica.wait_for("replica_is_ahead", "1");
    // The outdated primary serves a new order, which the promotion must not lose.
    let order = shop.0.len();
    shop.deliver(&primary, order..order + 1);
    let steps = ["Pause the workers", "Stop", "Promote", "empty", "merge OLD"];
    Report::of([&primary, &replica]).assert_steps("ahead", &steps);
    primary.stop();
    replica.promote();
    replica.remove_replicaof();
    return_as_replica(&mut primary, &replica, &["ends_early"]);
    shop.work(&replica);
    stop_and_compare(&replica, &primary);
}
