//! The store's rules on a simulated primary outside a cluster, in virtual time.

use std::time::Duration;

use idem_store::{Settings, Space};
use idem_testsuite::env::quick_or_long;
use idem_testsuite::rng::{self, Rng};
use idem_testsuite::sim::{Coverage, Single};

const LARGE: u64 = 1 << 40;
const HOUR_MS: u64 = 3_600_000;

fn settings(snapshot_wal_bytes: u64, result_memory_bytes: u64) -> Settings {
    Settings {
        snapshot_wal_bytes,
        result_memory_bytes,
        wal_keep_bytes: LARGE,
        ..Settings::default()
    }
}

/// A failure shows the trace.
fn run(seed: u64, nodes: &[(Settings, u64)], script: impl FnOnce(&mut Single<'_>)) {
    println!("seed {seed}: {nodes:?}");
    let (coverage, trace) = (&mut Coverage::default(), &mut |line: &str| println!("{line}"));
    script(&mut Single::new(seed, nodes, coverage, Some(trace)));
}

/// Returns false if BEGIN gets `MISCONF`. A begun operation must complete.
fn operate(single: &mut Single<'_>, key: u64, ttl_ms: u64, result_bytes: usize) -> bool {
    let reply = single.call(&format!("IDEM {key} BEGIN print owner {ttl_ms}"));
    if reply.starts_with("-MISCONF") {
        return false;
    }
    assert!(reply.contains("acquired"), "{reply}");
    let result = "r".repeat(result_bytes);
    assert_eq!(
        single.call(&format!("IDEM {key} COMPLETE print owner {result}")),
        ":1\r\n"
    );
    true
}

/// Fills the disk of the last node twice. Only expiry frees it.
fn fill_and_expire(has_replica: bool) {
    const TTL_MS: u64 = 20_000;
    for seed in (0..quick_or_long(6, 60)).map(|offset| rng::seed(0).wrapping_add(offset)) {
        let rng = &mut Rng::new(seed);
        // A replica cannot end a span, so the log and the files of a few spans must fit its disk.
        let spans: &[u64] = if has_replica {
            &[2000, 6000]
        } else {
            &[2000, 20_000, LARGE]
        };
        let options = settings(rng.pick(spans), rng.pick(&[1, 20_000, 0]));
        let nodes = [(options, LARGE), (options, rng.between(150_000, 300_000))];
        run(seed, &nodes[usize::from(!has_replica)..], |single| {
            let (small, mut keys) = (usize::from(has_replica), 0..2000);
            for _ in 0..2 {
                let (first, mut refusals) = (keys.start, 0);
                // The retained log yields first, so the first refusal is not the last one.
                while refusals < 10 {
                    let key = keys.next().expect("the disk fills up");
                    let is_done = operate(single, key, TTL_MS, rng.pick(&[500, 3000]));
                    if !is_done || single.store(small).space() == Space::Short {
                        refusals += 1;
                        single.idle(150);
                    }
                }
                if rng.chance(50) {
                    single.lose_power(small);
                }
                let replay = single.call(&format!("IDEM {first} BEGIN print other {TTL_MS}"));
                assert!(replay.contains("rrr"), "{replay}");
                single.idle(TTL_MS - rng.below(2000));
                for _ in 0..rng.below(8) {
                    single.idle(rng.below(700));
                    single.lose_power(small);
                }
                single.idle(5000);
                single.settle();
                assert!(single.node(small).catalog().is_empty());
            }
        });
    }
}

#[test]
fn the_full_disk_of_a_single_node_frees_itself() {
    fill_and_expire(false);
}

#[test]
fn the_full_disk_of_a_replica_frees_itself() {
    fill_and_expire(true);
}

#[test]
fn a_restarted_full_replica_does_not_report_the_files_that_it_has_removed() {
    let options = settings(2000, 1);
    let mut lasting_removals = 0;
    for seed in 0..6 {
        run(seed, &[(options, LARGE), (options, 150_000)], |single| {
            for key in 0..100 {
                assert!(operate(single, key, 20_000, 3000));
            }
            single.wait_until("the replica removes a file", |single| single.lacks_live_file(1));
            single.has_link = false;
            single.lose_power(1);
            single.idle(1000);
            lasting_removals += u32::from(single.lacks_live_file(1));
            assert_eq!(single.store(1).damaged_files(), 0);
            single.has_link = true;
            single.idle(25_000);
            single.settle();
        });
    }
    assert!(lasting_removals > 0, "each power loss has undone the removal");
}

#[test]
fn an_idle_primary_appends_one_clock_a_minute_while_it_has_files() {
    run(0, &[(settings(LARGE, 1), LARGE)], |single| {
        let records_in_three_minutes = |single: &mut Single<'_>| {
            single.idle(5000);
            let before = single.node(0).appended();
            single.idle(180_000);
            single.node(0).appended().bytes_since(before) / idem_protocol::wal::RECORD_HEADER_BYTES as u64
        };
        assert_eq!(records_in_three_minutes(single), 0);
        assert!(operate(single, 0, HOUR_MS, 10));
        assert_eq!(records_in_three_minutes(single), 3);
    });
}

/// Each dead file asks for snapshots, and their Seals create files.
#[test]
fn files_do_not_multiply_at_a_trickle_of_writes() {
    run(0, &[(settings(20_000, 0), LARGE)], |single| {
        let mut most = 0;
        for key in 0..1200 {
            assert!(operate(single, key, 20_000, 10));
            single.idle(400);
            most = most.max(single.store(0).files(single.node(0)));
        }
        assert!(most <= 20, "50 live records have needed {most} files");
    });
}

/// Only the primary's Seal can free the replica's memory, and it comes after the records that exceed the limit.
#[test]
fn a_replica_with_a_smaller_limit_than_its_primary_keeps_up() {
    run(
        0,
        &[(settings(3 << 19, 0), LARGE), (settings(LARGE, 1), LARGE)],
        |single| {
            (0..110).for_each(|key| assert!(operate(single, key, HOUR_MS, 30_000)));
            single.settle();
            single.idle(1000);
            assert!(single.node(1).keyspace().resident_bytes() < 1 << 19);
        },
    );
}

/// The time from the first to the last removal of 64 dead files.
fn removal_ms(is_budget_spent: bool) -> usize {
    let mut counts = Vec::new();
    run(0, &[(settings(LARGE, 1), LARGE)], |single| {
        for key in 0..64 {
            assert!(operate(single, key, HOUR_MS, 10));
            single.idle(300);
        }
        assert_eq!(single.call("FLUSHALL"), "+OK\r\n");
        for _ in 0..5000 {
            if is_budget_spent {
                let far_ahead = Duration::from_secs(LARGE);
                single.store(0).budget().charge(Duration::ZERO, far_ahead);
            }
            counts.push(single.store(0).files(single.node(0)));
            single.idle(1);
        }
    });
    let time_ms = counts.iter().filter(|files| (1..64).contains(*files)).count();
    counts.dedup();
    assert!(counts.ends_with(&[64, 48, 32, 16, 0]), "{counts:?}");
    time_ms
}

#[test]
fn the_removal_of_many_files_yields_to_other_background_work() {
    let (alone_ms, shared_ms) = (removal_ms(false), removal_ms(true));
    println!("{alone_ms} ms alone, and {shared_ms} ms beside other work");
    assert!(shared_ms > 2 * alone_ms);
}
