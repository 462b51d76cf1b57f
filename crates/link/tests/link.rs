//! The feeder and the follower, driven by messages alone.

#![allow(clippy::unwrap_used, reason = "test helpers may panic")]

use std::time::Duration;

use idem_link::feeder::{Feeder, TIMEOUT};
use idem_link::follower::{Follower, FollowerStep};
use idem_link::history::{self, Relation, compare, newest_epoch};
use idem_link::{Fence, LinkError};
use idem_protocol::repl::{self, Hello, HelloEpoch, LinkKind, Message};
use idem_protocol::wal::{EpochReason, FORMAT_VERSION, FORMAT_VERSION_MIN, Record, scan};
use idem_protocol::{ClusterId, Deadline, Epoch, Lsn, NodeId, UnixMs};

/// Builds a log from a script: `w` is a write, and any other letter begins an epoch. Equal scripts give equal bytes.
fn log(script: &str) -> (Hello, Vec<u8>) {
    let mut hello = history::hello(NodeId::default(), LinkKind::Replica, String::new(), None);
    let (mut bytes, mut nonce) = (Vec::new(), 0);
    for letter in script.bytes() {
        nonce = nonce << 8 | u64::from(letter);
        let record = if letter == b'w' {
            Record::StringPut {
                key: b"key",
                deadline: Deadline::at(9000),
                value: b"value",
            }
        } else {
            let previous = newest_epoch(&hello);
            let epoch = Epoch {
                number: previous.number + 1,
                nonce,
            };
            hello.history.push(HelloEpoch {
                epoch,
                first_lsn: hello.durable,
                is_recovery: false,
            });
            Record::EpochStart {
                epoch,
                node: hello.node,
                previous,
                reason: EpochReason::Start,
                horizon: None,
            }
        };
        hello.durable_crc = record.encode(hello.durable, UnixMs::new(1000), 0, &mut bytes);
        hello.durable = Lsn::new(bytes.len() as u64);
    }
    (hello, bytes)
}

fn encode(messages: &[Message<'_>]) -> Vec<u8> {
    let mut wire = Vec::new();
    messages
        .iter()
        .for_each(|message| repl::encode(message, &mut wire));
    wire
}

/// Feeds `wire` and returns the records that come out, and the error that ends the link.
fn feed(follower: &mut Follower, mut wire: &[u8]) -> (Vec<u8>, Option<LinkError>) {
    let mut records = Vec::new();
    loop {
        match follower.receive(&mut wire) {
            Ok(Some(FollowerStep::Records(bytes))) => records.extend(bytes),
            Ok(Some(_)) => {}
            other => return (records, other.err()),
        }
    }
}

/// The bytes with which `primary` continues `replica` by `records`, in messages of `chunk` bytes.
fn stream(replica: &Hello, primary: &Hello, records: &[u8], chunk: usize) -> Vec<u8> {
    let mut feeder = Feeder::new(newest_epoch(primary), replica.durable, Duration::ZERO);
    let mut messages = vec![
        Message::Hello(primary.clone()),
        Message::Continue { lsn: replica.durable },
    ];
    messages.extend(records.chunks(chunk).map(|bytes| feeder.data(bytes)));
    encode(&messages)
}

#[test]
fn a_replica_follows_only_a_primary_whose_format_it_reads() {
    let ((replica, own), (primary, bytes)) = (log("a"), log("aw"));
    for format in FORMAT_VERSION_MIN - 1..=FORMAT_VERSION + 1 {
        let is_readable = (FORMAT_VERSION_MIN..=FORMAT_VERSION).contains(&format);
        let primary = Hello {
            format,
            ..primary.clone()
        };
        let wire = stream(&replica, &primary, &bytes[own.len()..], 100);
        let (records, error) = feed(&mut Follower::new(replica.clone()), &wire);
        match error {
            None => assert!(is_readable && records == bytes[own.len()..], "{format}"),
            Some(error) => assert!(
                !is_readable && error.to_string().contains("reads only format"),
                "{format}: {error}"
            ),
        }
    }
}

#[test]
fn a_replica_continues_exactly_when_its_bytes_are_a_prefix() {
    let mut scripts = vec!["a".to_owned()];
    for index in 0..40 {
        scripts.extend(["a", "b", "w"].map(|letter| scripts[index].clone() + letter));
    }
    let logs: Vec<_> = scripts.iter().map(|script| log(script)).collect();
    for (replica, own) in &logs {
        for (primary, bytes) in &logs {
            assert_eq!(
                compare(replica, primary) == Relation::Prefix,
                bytes.starts_with(own)
            );
            // The follower reaches the same result if the primary claims that it can continue.
            let (_, error) = feed(
                &mut Follower::new(replica.clone()),
                &stream(replica, primary, &[], 1),
            );
            assert_eq!(error.is_none(), bytes.starts_with(own));
        }
    }
}

/// Every pair of short logs, in one deployment and in two, with a replica that has been ahead and one that has not.
#[test]
fn a_copy_replaces_only_a_log_without_records_or_one_that_is_merely_behind() {
    let mut scripts = vec!["a".to_owned()];
    for index in 0..13 {
        scripts.extend(["a", "b", "w"].map(|letter| scripts[index].clone() + letter));
    }
    let reason = String::new();
    let offer = Message::FullResync { reason };
    for (replica, primary) in scripts
        .iter()
        .flat_map(|one| scripts.iter().map(move |other| (one, other)))
    {
        for (kind, cluster) in [0, 1].into_iter().flat_map(|id| {
            [LinkKind::Replica, LinkKind::AheadReplica].map(|kind| (kind, ClusterId([id; 16])))
        }) {
            let hello = Hello {
                cluster,
                ..log(primary).0
            };
            let mut follower = Follower::new(Hello {
                kind,
                ..log(replica).0
            });
            let error = feed(&mut follower, &encode(&[Message::Hello(hello), offer.clone()])).1;
            let is_behind = primary.starts_with(replica) && cluster == ClusterId::default();
            let may_copy = !replica.contains('w') || (is_behind && kind == LinkKind::Replica);
            assert_eq!(
                error.is_none(),
                may_copy,
                "{kind:?} {replica} from {primary}: {error:?}"
            );
            assert_eq!(follower.ack(Lsn::ZERO).is_some(), may_copy);
        }
    }
}

/// A replica that is far behind must not get the advice for one that is ahead.
#[test]
fn an_epoch_that_the_primary_has_dropped_from_its_history_is_not_ahead() {
    let mut primary = log("awawaw").0;
    primary.history.remove(0);
    let wire = encode(&[
        Message::Hello(primary),
        Message::FullResync {
            reason: String::new(),
        },
    ]);
    let error = feed(&mut Follower::new(log("aw").0), &wire).1.unwrap();
    assert!(matches!(error, LinkError::OldEpoch(_)) && !error.is_ahead());
}

#[test]
fn a_cut_or_a_flipped_bit_at_any_byte_yields_only_whole_records() {
    let ((replica, own), (primary, bytes)) = (log("aw"), log("awwbww"));
    let missing = &bytes[own.len()..];
    let check = |wire: &[u8]| {
        let (records, _) = feed(&mut Follower::new(replica.clone()), wire);
        assert!(missing.starts_with(&records));
        assert!(records == missing || scan::records(missing).any(|(at, _)| at == records.len()));
        records.len()
    };
    for chunk in [7, 50, 1000] {
        let wire = stream(&replica, &primary, missing, chunk);
        assert_eq!(check(&wire), missing.len());
        for at in 0..wire.len() {
            assert!(check(&wire[..at]) < missing.len());
            let mut flipped = wire.clone();
            flipped[at] ^= 1 << (at % 8);
            check(&flipped);
        }
    }
}

#[test]
fn valid_checksums_do_not_excuse_a_wrong_lsn_time_or_epoch() {
    let ((replica, own), (primary, bytes)) = (log("a"), log("awa"));
    let clock = |lsn: usize, ms, mut before: Vec<u8>| {
        Record::Clock.encode(Lsn::new(lsn as u64), UnixMs::new(ms), 0, &mut before);
        before
    };
    let of = |records: &[u8]| stream(&replica, &primary, records, 1000);
    let old_epoch = Message::LogData {
        epoch: newest_epoch(&replica),
        first: replica.durable,
        bytes: &bytes[own.len()..],
    };
    for (wire, expected) in [
        (of(&clock(own.len() + 1, 1000, Vec::new())), "its header has lsn"),
        (
            of(&clock(bytes.len(), 999, bytes[own.len()..].to_vec())),
            "its time",
        ),
        (of(&log("awb").1[own.len()..]), "not in the primary's history"),
        ([of(&[]), encode(&[old_epoch])].concat(), "expected epoch"),
    ] {
        let error = feed(&mut Follower::new(replica.clone()), &wire)
            .1
            .unwrap()
            .to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn the_feeder_counts_only_possible_acks_and_drops_a_stuck_replica() {
    let epoch = Epoch { number: 2, nonce: 7 };
    let ack = |epoch, received, durable| Message::Ack {
        epoch,
        read_index: 0,
        received: Lsn::new(received),
        durable: Lsn::new(durable),
        applied: Lsn::ZERO,
    };
    let mut feeder = Feeder::new(epoch, Lsn::new(100), Duration::ZERO);
    feeder.data(&[0; 50]);
    for invalid in [
        ack(Epoch { nonce: 8, ..epoch }, 150, 150),
        ack(epoch, 151, 100),
        ack(epoch, 120, 121),
    ] {
        assert!(feeder.receive(&invalid, Duration::ZERO).is_err());
    }
    // Received position, and whether the link survives another timeout period.
    for (period, (received, survives)) in (1..).zip([(120, true), (120, false), (150, true), (150, true)]) {
        assert_eq!(
            feeder
                .receive(&ack(epoch, received, 100), TIMEOUT * period)
                .unwrap()
                .lsn,
            Lsn::new(100)
        );
        assert_eq!(feeder.check_timeout(TIMEOUT * period).is_ok(), survives);
    }
    assert!(feeder.check_timeout(TIMEOUT * 5).is_err());
}

/// The error of a cluster node with the log `own`, after the hello of the log `other` and `then`.
fn cluster_error(
    own: &str,
    other: &str,
    fence: Fence,
    can_truncate: bool,
    then: &[Message<'_>],
) -> Option<LinkError> {
    let wire = [encode(&[Message::Hello(log(other).0)]), encode(then)].concat();
    feed(
        &mut Follower::in_cluster(log(own).0, fence, can_truncate, Lsn::ZERO),
        &wire,
    )
    .1
}

#[test]
fn a_cluster_node_accepts_only_the_primary_and_epoch_of_its_fence() {
    for (epoch, primary, is_accepted) in [(2, 0, true), (1, 0, false), (3, 0, false), (2, 1, false)] {
        let fence = Fence {
            epoch,
            primary: NodeId([primary; 16]),
        };
        match cluster_error(
            "aw",
            "awb",
            fence,
            true,
            &[Message::Continue {
                lsn: log("aw").0.durable,
            }],
        ) {
            None if is_accepted => {}
            Some(LinkError::Fenced(_)) if !is_accepted => {}
            other => panic!("{fence:?}: {other:?}"),
        }
    }
}

#[test]
fn a_cluster_node_truncates_at_the_common_prefix_only_for_an_acting_primary() {
    let fence = Fence {
        epoch: 3,
        primary: NodeId::default(),
    };
    let full_resync = [Message::FullResync {
        reason: String::new(),
    }];
    for (own, shared) in [("aww", "aw"), ("adw", "a"), ("awwd", "aw"), ("awbw", "awb")] {
        let error = cluster_error(own, "awbc", fence, true, &full_resync);
        assert!(
            matches!(error, Some(LinkError::Diverged(lsn)) if lsn == log(shared).0.durable),
            "{own}: {error:?}"
        );
        assert!(cluster_error(own, "awbc", fence, true, &[]).is_none());
        assert!(cluster_error(own, "awbc", fence, false, &full_resync).is_none());
    }
    // An empty log, or a prefix that the primary no longer retains, needs a copy.
    for own in ["", "aw"] {
        assert!(cluster_error(own, "awbc", fence, true, &full_resync).is_none());
    }
}

#[test]
fn an_external_replica_keeps_its_records_and_trusts_only_its_own_cluster() {
    let outcome = |script, address: &str, cluster, message: &Message<'_>| {
        let primary = Hello {
            address: address.to_owned(),
            cluster: ClusterId([cluster; 16]),
            ..log(script).0
        };
        let wire = encode(&[Message::Hello(primary), message.clone()]);
        feed(&mut Follower::new(log("aaw").0), &wire).1
    };
    let (single, listing) = ("a:1", "a:1,a:1,b:1,c:1");
    let full_resync = Message::FullResync {
        reason: String::new(),
    };
    for (script, address) in [("bbb", single), ("bbb", listing), ("a", listing), ("ab", listing)] {
        let error = outcome(script, address, 0, &full_resync);
        assert!(matches!(error, Some(LinkError::Ahead { .. })), "{script}");
    }
    let refuse = Message::Refuse {
        code: 1,
        text: String::new(),
        primary_address: "b:1".to_owned(),
    };
    let errors = [(single, 0), (listing, 0), (listing, 1)]
        .map(|(address, cluster)| outcome("", address, cluster, &refuse).unwrap());
    assert!(matches!(
        errors,
        [
            LinkError::Redirected { .. },
            LinkError::Redirected { primary: Some(_), .. },
            LinkError::OtherCluster { .. }
        ]
    ));
}

#[test]
fn a_cluster_node_gives_up_no_committed_record() {
    let fence = Fence {
        epoch: 3,
        primary: NodeId::default(),
    };
    let reason = String::new();
    let wire = encode(&[Message::Hello(log("awbc").0), Message::FullResync { reason }]);
    for (own, shared) in [("aww", "aw"), ("adw", "a"), ("awbw", "awb"), ("dw", "")] {
        for (can_truncate, excess) in [(true, 0), (true, 1), (false, 0), (false, 1)] {
            let committed = log(shared).0.durable.plus(excess);
            let error = feed(
                &mut Follower::in_cluster(log(own).0, fence, can_truncate, committed),
                &wire,
            )
            .1;
            assert_eq!(
                matches!(error, Some(LinkError::Conflict { .. })),
                excess > 0,
                "{own}: {error:?}"
            );
        }
    }
}
