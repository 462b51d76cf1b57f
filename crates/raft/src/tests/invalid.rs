//! Messages that no correct node sends.

use std::io::Write;

use idem_protocol::NodeId;

use super::harness::{Cluster, until};
use super::world::read_notice;
use crate::link::frame;
use crate::log::{Entry, LeaderId, LogId, Payload, Vote};
use crate::message::{AppendReply, AppendRequest, Call, Envelope, Notice, Request, VoteRequest};
use crate::state::State;

const STRANGER: NodeId = NodeId([9; 16]);

fn vote(term: u64, node_id: NodeId, committed: bool) -> Vote {
    Vote {
        leader_id: LeaderId { term, node_id },
        committed,
    }
}

fn log_id(term: u64, index: u64) -> LogId {
    LogId {
        leader_id: vote(term, STRANGER, true).leader_id,
        index,
    }
}

fn append(vote: Vote, prev_log_id: Option<LogId>, entries: &[LogId]) -> Request {
    let blank = |log_id: &LogId| Entry {
        log_id: *log_id,
        payload: Payload::Blank,
    };
    Request::Append(AppendRequest {
        vote,
        prev_log_id,
        entries: entries.iter().map(blank).collect(),
        leader_commit: None,
    })
}

#[test]
fn a_request_that_contradicts_itself_does_not_reach_raft() {
    let cluster = Cluster::formed();
    cluster.change_register(0);
    let (stored, to) = (cluster.image(0).raft.unwrap(), cluster.id(0));
    let (last, next) = (Some(stored.last_log()), stored.last_log().index + 1);
    let (leader, candidate, own) = (
        vote(1000, STRANGER, true),
        vote(1000, STRANGER, false),
        vote(1000, to, true),
    );
    let state = |term| State {
        applied: log_id(term, next),
        ..stored.known.clone()
    };
    let mut stream = cluster.connect(0);
    for request in [
        append(leader, last, &[log_id(1000, next + 1)]),
        append(leader, last, &[log_id(1000, next), log_id(999, next + 1)]),
        append(leader, last, &[log_id(1001, next)]),
        append(leader, None, &[log_id(1000, next)]),
        append(candidate, last, &[]),
        append(own, last, &[]),
        Request::Vote(VoteRequest {
            vote: own,
            last_log_id: last,
        }),
        Request::Snapshot(candidate, state(1000)),
        Request::Snapshot(leader, state(1001)),
    ] {
        let (text, incarnation) = (format!("{request:?}"), stored.known.incarnation);
        let call = Call::Request(
            5,
            Box::new(Envelope {
                incarnation,
                to,
                request,
            }),
        );
        stream.write_all(&frame(&call)).unwrap();
        until(|| match read_notice(&mut stream).unwrap() {
            Notice::Reply(_, Some(reply)) => panic!("{text} got {reply:?}"),
            notice => matches!(notice, Notice::Reply(5, None)),
        });
    }
    cluster.change_register(0);
}

#[test]
fn a_reply_must_fit_its_request() {
    let own = vote(2, STRANGER, true);
    assert!(AppendReply::Conflict.is_valid(own, Some(log_id(1, 1))));
    assert!(!AppendReply::Conflict.is_valid(own, None));
    assert!(AppendReply::HigherVote(vote(3, STRANGER, false)).is_valid(own, None));
    assert!(!AppendReply::HigherVote(own).is_valid(own, None));
}

#[test]
fn a_number_that_could_overflow_is_malformed() {
    let golden = include_str!("../../testdata/calls-v1.jsonl");
    let snapshot = golden.lines().find(|line| line.contains("Snapshot")).unwrap();
    for field in [r#""term":1"#, r#""index":2"#, r#""version":2"#, r#""epoch":1"#] {
        let parses = |number: u64| {
            let changed = format!("{}{number}", &field[..field.len() - 1]);
            serde_json::from_str::<Call>(&snapshot.replace(field, &changed)).is_ok()
        };
        assert!(parses((1 << 63) - 1) && !parses(1 << 63), "{field}");
    }
}
