//! Goal: no change to one log file silently removes an acknowledged record, and `walctl repair` leads on from the refusal.
//!
//! Method: a real server completes orders and is killed. The test then cuts or overwrites its newest segment.

use std::fs;
use std::path::{Path, PathBuf};

use idem_protocol::control::Control;
use idem_protocol::wal::{FrameHeader, SEGMENT_HEADER_BYTES, SegmentHeader};
use idem_testsuite::nodes::{Node, asynchronous, options, stop_and_compare};
use idem_testsuite::process::{IdemdOptions, tear};
use idem_testsuite::{files, walctl};

const ORDERS: usize = 60;

fn pay(node: &Node, orders: std::ops::Range<usize>) {
    for order in orders {
        let commands = format!("IDEM o:{order} BEGIN f a 600000; IDEM o:{order} COMPLETE f a r{order}");
        assert_eq!(node.ask(&commands), "[acquired]; :1");
    }
}

fn count_paid(node: &Node) -> usize {
    let is_paid = |order: &usize| node.ask(&format!("IDEM o:{order} INSPECT")).contains("completed");
    (0..ORDERS).filter(is_paid).count()
}

fn crash_with_floor(node: &Node) {
    node.settle();
    node.kill();
}

fn newest_segment(dir: &Path) -> PathBuf {
    files::segments(dir).pop().unwrap()
}

/// The offset and the header of each frame.
fn frames(segment: &Path) -> Vec<(u64, FrameHeader)> {
    let bytes = fs::read(segment).unwrap();
    let salt = SegmentHeader::decode(&bytes).unwrap().salt;
    let mut frames = Vec::new();
    let mut at = SEGMENT_HEADER_BYTES;
    while let Some(frame) = FrameHeader::decode(&bytes[at..], salt) {
        frames.push((at as u64, frame));
        at += usize::try_from(frame.frame_bytes()).unwrap();
    }
    frames
}

/// The start of a frame with records, in the middle of the newest segment.
fn middle(dir: &Path) -> u64 {
    let mut frames = frames(&newest_segment(dir));
    frames.retain(|(_, frame)| !frame.is_proof);
    frames[frames.len() / 2].0
}

fn zero_from(segment: &Path, offset: u64) {
    let length = segment.metadata().unwrap().len() - offset;
    files::overwrite(segment, offset, &vec![0; usize::try_from(length).unwrap()]);
}

/// A change to the newest segment at an offset, and the verdict that it must cause.
type Damage = (fn(&Path, u64), &'static str);

const DAMAGES: [Damage; 5] = [
    (files::truncate, "HOLE"),
    (|segment, at| files::truncate(segment, at + 50), "HOLE"),
    (zero_from, "ROT"),
    (|segment, at| zero_from(segment, at + 50), "ROT"),
    (|segment, _| fs::remove_file(segment).unwrap(), "HOLE"),
];

#[track_caller]
fn assert_refused(node: &Node, verdict: &str) {
    let before = files::tree(&node.data);
    assert_eq!(walctl::verify(&node.data).verdict(), verdict);
    let refusal = node.refused_start();
    assert_eq!(refusal.code(), 3, "{}", refusal.stderr);
    assert!(
        refusal.stderr.contains(&format!("refused: {verdict}")),
        "{}",
        refusal.stderr
    );
    assert!(refusal.stderr.contains("walctl repair"), "{}", refusal.stderr);
    assert!(files::tree(&node.data) == before, "a refusal changes no byte");
}

fn repair(node: &Node, from: Option<&Node>, flags: &[&str]) -> walctl::Output {
    let from = from.map(|source| format!("--from={}", source.data.display()));
    let arguments = Vec::from_iter(from.as_deref().into_iter().chain(flags.iter().copied()));
    walctl::run("repair", &node.data, &arguments)
}

#[test]
fn a_primary_and_a_replica_refuse_every_cut_below_their_last_record() {
    let primary = Node::primary(options().fixed_layout());
    let replica = Node::replica(primary.address, options().fixed_layout());
    // The pause puts a proof frame into the middle. Only the floor shows that a file should not end after it.
    pay(&primary, 0..2);
    primary.settle();
    assert!(frames(&newest_segment(&primary.data)).last().unwrap().1.is_proof);
    pay(&primary, 2..4);
    replica.catch_up(&primary);
    for node in [&replica, &primary] {
        crash_with_floor(node);
        let intact = files::tree(&node.data);
        let segment = newest_segment(&node.data);
        let mut frames = frames(&segment);
        frames.pop_if(|(_, frame)| frame.is_proof);
        for (index, (offset, _)) in frames.into_iter().enumerate() {
            for (damage, verdict) in &DAMAGES[..4] {
                damage(&segment, offset);
                let found = walctl::verify(&node.data);
                assert_eq!(found.verdict(), *verdict, "frame {index}: {found:?}");
                fs::write(&segment, &intact[&segment]).unwrap();
            }
            files::truncate(&segment, offset);
            assert_refused(node, "HOLE");
            fs::write(&segment, &intact[&segment]).unwrap();
        }
    }
}

/// The replica keeps running, and follows the repaired primary without a copy.
#[test]
fn a_repair_takes_every_record_of_a_replica_and_sets_the_horizon() {
    for (damage, verdict) in DAMAGES {
        let mut primary = Node::primary(asynchronous().fixed_layout());
        let replica = Node::replica(primary.address, asynchronous().fixed_layout());
        pay(&primary, 0..ORDERS);
        replica.catch_up(&primary);
        let deployment = primary.info("deployment_id");
        crash_with_floor(&primary);
        damage(&newest_segment(&primary.data), middle(&primary.data));
        assert_refused(&primary, verdict);

        // Neither a preview nor an unanswered question may leave a log that starts without a horizon.
        assert_eq!(repair(&primary, Some(&replica), &["--dry-run"]).code, 0);
        assert_refused(&primary, verdict);
        assert_eq!(repair(&primary, Some(&replica), &[]).code, 1);
        assert_refused(&primary, "HOLE");
        let repaired = repair(&primary, Some(&replica), &["--yes"]);
        assert_eq!(repaired.code, 0, "{repaired:?}");

        primary.start();
        assert_eq!(count_paid(&primary), ORDERS);
        assert_eq!(primary.info("idem_horizon_cause"), "restore");
        assert_eq!(primary.info("deployment_id"), deployment);
        primary.kill_and_start();
        stop_and_compare(&primary, &replica);
        assert!(replica.diverged().is_empty());
    }
}

#[test]
fn a_known_loss_needs_a_new_log_with_all_that_the_source_has() {
    for has_source in [false, true] {
        let mut primary = Node::primary(asynchronous().fixed_layout());
        let replica = Node::replica(primary.address, asynchronous().fixed_layout());
        pay(&primary, 0..ORDERS - 5);
        replica.catch_up(&primary);
        replica.stop();
        pay(&primary, ORDERS - 5..ORDERS);
        let deployment = primary.info("deployment_id");
        crash_with_floor(&primary);
        zero_from(&newest_segment(&primary.data), middle(&primary.data));

        let repaired = repair(&primary, has_source.then_some(&replica), &["--yes"]);
        assert_eq!(repaired.code, 0, "{repaired:?}");
        assert!(repaired.stderr.contains("lost: "), "{}", repaired.stderr);
        primary.start();
        assert_eq!(count_paid(&primary) == ORDERS - 5, has_source);
        assert_eq!(primary.info("idem_horizon_cause"), "restore");
        assert_ne!(primary.info("deployment_id"), deployment);
    }
}

#[test]
fn a_clean_mark_proves_the_end_so_its_repair_sets_no_horizon() {
    let mut primary = Node::primary(asynchronous().fixed_layout());
    let replica = Node::replica(primary.address, asynchronous().fixed_layout());
    pay(&primary, 0..ORDERS);
    replica.catch_up(&primary);
    primary.stop();
    files::truncate(&newest_segment(&primary.data), middle(&primary.data));
    assert_refused(&primary, "HOLE");
    assert_eq!(repair(&primary, Some(&replica), &[]).code, 0);
    primary.start();
    assert_eq!(count_paid(&primary), ORDERS);
    assert_eq!(primary.info("idem_horizon_cause"), "new_deployment");
}

/// A replica writes nothing at its start, so nothing but the start itself can give the segment its room back.
#[test]
fn a_log_that_is_cut_at_its_clean_mark_starts_now_and_after_a_crash() {
    let primary = Node::primary(asynchronous());
    let mut replica = Node::replica(primary.address, asynchronous());
    pay(&primary, 0..ORDERS);
    replica.catch_up(&primary);
    replica.stop();
    primary.stop();
    let segment = newest_segment(&replica.data);
    let (proof_offset, _) = frames(&segment).pop().unwrap();
    files::truncate(&segment, proof_offset);
    replica.start();
    replica.kill_and_start();
    assert_eq!(count_paid(&replica), ORDERS);
}

/// A start clears the clean mark, which was the only evidence for the records of the last second before the shutdown.
#[test]
fn a_start_stores_the_floor_before_it_serves() {
    let mut node = Node::primary(options());
    for orders in [0..1, 1..2, 2..3] {
        pay(&node, orders);
        node.stop();
        let end = walctl::verify(&node.data).last()["end_lsn"].as_u64().unwrap();
        node.start();
        node.kill();
        let control = Control::decode(&fs::read(node.data.join("control")).unwrap()).unwrap();
        assert!(control.committed.get() >= end);
        node.start();
    }
}

/// A new log would make the replica useless, although it has every record.
#[test]
fn a_repair_of_an_old_copy_leaves_the_next_step_to_status() {
    let mut primary = Node::primary(asynchronous());
    let replica = Node::replica(primary.address, asynchronous());
    primary.stop();
    let old_copy = files::tree(&primary.data);
    primary.start();
    pay(&primary, 0..2);
    replica.catch_up(&primary);
    primary.kill();
    files::restore(&primary.data, &old_copy);
    let refusal = repair(&primary, Some(&replica), &["--yes"]);
    assert!(
        refusal.code == 1 && refusal.stderr.contains("run `idemctl status`"),
        "{refusal:?}"
    );
    assert!(files::tree(&primary.data) == old_copy);
}

/// The second copy of the control file lies beyond the limit, and the end of the log before it.
#[test]
fn a_failed_write_of_the_floor_delays_only_the_floor() {
    let node = Node::primary(IdemdOptions::default());
    let pid = node.server().pid();
    tear::wait_for_spares(&node.data);
    tear::limit_writes(pid, Some(60_000)).unwrap();
    pay(&node, 0..2);
    node.wait_for_log("cannot store the committed floor");
    pay(&node, 2..4);
    tear::limit_writes(pid, None).unwrap();
    node.settle();
}
