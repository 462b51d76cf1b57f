//! The register under failures. Each test also checks that no version has two values.

use std::io::Write;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use idem_cluster::register::{NodeStatus, Register};
use idem_protocol::{ClusterId, NodeId};

use super::harness::{Cluster, is_long, until};
use super::world::read_notice;
use crate::FILE_NAME;
use crate::election::ElectionTimer;
use crate::link::frame;
use crate::log::{LeaderId, Vote};
use crate::message::{AppendRequest, Call, Envelope, Notice, RaftStatus, Request};
use crate::state::Incarnation;

#[test]
fn a_stopped_isolated_or_stalled_leader_is_replaced() {
    let mut cluster = Cluster::formed();
    for round in 0..if is_long() { 30 } else { 3 } {
        let [leader, a, b] = cluster.roles();
        cluster.change_register(a);
        let (began, fault) = (Instant::now(), ["stopped", "isolated", "stalled"][round % 3]);
        match fault {
            "stopped" => cluster.stop(leader),
            "isolated" => cluster.cut(leader, &[a, b]),
            _ => cluster.nodes[leader].write_ms.store(u64::MAX, Relaxed),
        }
        cluster.change_register([a, b][round % 2]);
        println!("{fault}: {:?}", began.elapsed());
        match fault {
            "stopped" => cluster.start(&[leader]),
            "isolated" => cluster.heal(),
            _ => cluster.nodes[leader].write_ms.store(0, Relaxed),
        }
        cluster.change_register(leader);
    }
}

#[test]
fn every_node_changes_the_register_while_one_link_is_cut() {
    let cluster = Cluster::formed();
    for (from, to) in [(0, 1), (0, 2), (1, 2)] {
        let roles = cluster.roles();
        cluster.cut(roles[from], &[roles[to]]);
        roles.into_iter().for_each(|node| cluster.change_register(node));
        cluster.heal();
    }
}

#[test]
fn logs_stay_short_and_an_isolated_node_keeps_its_term() {
    let cluster = Cluster::formed();
    let [leader, a, b] = cluster.roles();
    cluster.change_register(leader);
    cluster.cut(leader, &[a, b]);
    let before = cluster.raft(leader);
    for _ in 0..30 {
        cluster.handle(leader).propose(cluster.proposal(leader));
        cluster.change_register(a);
    }
    let after = cluster.raft(leader);
    assert!(after.last_log.index <= before.last_log.index + 1);
    assert_eq!(after.vote, before.vote);
    assert!(cluster.image(a).raft.unwrap().log.len() < 25);
    // The old leader needs a snapshot before it can complete the majority.
    cluster.heal();
    cluster.stop(b);
    cluster.change_register(leader);
}

#[test]
fn elections_and_changes_work_with_slow_syncs() {
    let cluster = Cluster::formed();
    let [leader, a, _] = cluster.roles();
    cluster.change_register(a);
    // A write has two syncs of 200 ms.
    cluster
        .nodes
        .iter()
        .for_each(|node| node.write_ms.store(400, Relaxed));
    cluster.stop(leader);
    let began = Instant::now();
    cluster.change_register(a);
    println!("slow syncs: {:?}", began.elapsed());
}

#[test]
fn a_restarted_node_reports_its_topology_without_peers_or_options() {
    let mut cluster = Cluster::formed();
    cluster.change_register(1);
    let topology = cluster.topology(1);
    (0..3).for_each(|node| cluster.stop(node));
    cluster.nodes[1].config.nodes.clear();
    cluster.start(&[1]);
    assert_eq!(cluster.topology(1), topology);
    cluster.start(&[2]);
    cluster.change_register(2);
}

#[test]
fn a_voter_with_an_old_copy_of_its_file_catches_up() {
    let mut cluster = Cluster::formed();
    for (role, changes) in [(1, 2), (1, 12), (0, 2)] {
        let roles = cluster.roles();
        let (node, other) = (roles[role], roles[2]);
        let path = cluster.nodes[node].config.dir.join(FILE_NAME);
        let backup = std::fs::read(&path).unwrap();
        (0..changes).for_each(|_| cluster.change_register(node));
        until(|| cluster.raft(node).last_log == cluster.raft(other).last_log);
        cluster.stop(node);
        std::fs::write(&path, backup).unwrap();
        cluster.start(&[node]);
        cluster.change_register(node);
        cluster.stop(other);
        cluster.change_register(node);
        cluster.start(&[other]);
    }
}

#[test]
fn a_status_follows_its_topology_and_expires() {
    let cluster = Cluster::formed();
    let [leader, a, b] = cluster.roles();
    cluster.cut(b, &[leader, a]);
    cluster.change_register(a);
    cluster.heal();
    let status = NodeStatus {
        version: 2,
        is_primary: true,
        log_epoch: 7,
        ..NodeStatus::default()
    };
    until(|| {
        cluster.handle(a).publish(status);
        cluster.seen(b).statuses.get(&cluster.id(a)) == Some(&status)
    });
    until(|| cluster.gossip(a).status.is_none());
}

#[test]
fn garbage_and_misdirected_requests_do_not_reach_raft() {
    let cluster = Cluster::formed();
    let oversized = [&[0, 0, 8, 0, 9][..], &[b' '; 80_000]].concat();
    for garbage in [
        &b"\xff\xff\xff\xff"[..],
        b"\x02\0\0\0\x09{",
        &frame(&"Pong"),
        &oversized,
    ] {
        let mut stream = cluster.connect(0);
        let _ = stream.write_all(garbage);
        until(|| read_notice(&mut stream).is_err());
    }
    let _idle: Vec<_> = (0..40).map(|_| cluster.connect(0)).collect();
    let (incarnation, id, other) = (
        cluster.image(0).raft.unwrap().known.incarnation,
        cluster.id(0),
        NodeId([9; 16]),
    );
    for (incarnation, to, is_accepted) in [
        (incarnation, other, false),
        (
            Incarnation {
                cluster: ClusterId([9; 16]),
                ..incarnation
            },
            id,
            false,
        ),
        (
            Incarnation {
                founders_crc: 0,
                ..incarnation
            },
            id,
            false,
        ),
        (incarnation, id, true),
    ] {
        let vote = Vote {
            leader_id: LeaderId {
                term: 1000,
                node_id: other,
            },
            committed: true,
        };
        let request = Request::Append(AppendRequest {
            vote,
            prev_log_id: None,
            entries: Vec::new(),
            leader_commit: None,
        });
        let mut stream = cluster.connect(0);
        stream
            .write_all(&frame(&Call::Request(
                5,
                Box::new(Envelope {
                    incarnation,
                    to,
                    request,
                }),
            )))
            .unwrap();
        // The vote must be in the file before the reply, even on a slow disk.
        until(|| matches!(read_notice(&mut stream).unwrap(), Notice::Reply(5, _)));
        assert_eq!(cluster.image(0).raft.unwrap().vote.term >= 1000, is_accepted);
        cluster.nodes[0].write_ms.store(100, Relaxed);
    }
    cluster.change_register(0);
}

#[test]
fn the_best_node_starts_an_election_first_and_only_without_a_leader() {
    let able = RaftStatus {
        can_lead: true,
        ..RaftStatus::default()
    };
    let due_ms = |own, peer_id, peer| {
        let start = Instant::now();
        let mut timer = ElectionTimer::new(start);
        (0..3000).find(|ms| {
            timer.is_due(
                NodeId([2; 16]),
                own,
                &[(NodeId([peer_id; 16]), peer)],
                start + Duration::from_millis(*ms),
            )
        })
    };
    let mut longer = able;
    longer.last_log.index = 1;
    assert_eq!(due_ms(able, 1, able), Some(150));
    assert_eq!(due_ms(able, 3, able), Some(650));
    assert_eq!(due_ms(able, 1, longer), Some(650));
    assert_eq!(due_ms(able, 3, RaftStatus::default()), Some(150));
    assert_eq!(due_ms(RaftStatus::default(), 1, able), None);
    assert_eq!(
        due_ms(
            able,
            1,
            RaftStatus {
                leader_hops: Some(1),
                ..able
            }
        ),
        None
    );
    assert_eq!(
        due_ms(
            able,
            1,
            RaftStatus {
                is_writing: true,
                ..able
            }
        ),
        None
    );
}

/// Overlaps restarts, cuts, slow disks and the replacement of node 2, while all nodes compete for the register.
#[test]
fn random_failures_never_wedge_the_register() {
    let mut cluster = Cluster::formed();
    for seed in 0..if is_long() { 20_u8 } else { 2 } {
        for step in 0..6 {
            let [fault, node, other, length] = crc32fast::hash(&[seed, step]).to_le_bytes().map(usize::from);
            let (node, other) = (node % 3, other % 3);
            match fault % 6 {
                0 => cluster.cut(node, &[other]),
                1 => cluster.heal(),
                2 => cluster.nodes[node].write_ms.store(length as u64, Relaxed),
                3 => {
                    cluster.wipe(2);
                    cluster.start(&[2]);
                }
                _ => {
                    cluster.stop(node);
                    cluster.start(&[node]);
                }
            }
            let mut rounds = 0..length % 30;
            until(|| {
                for node in (0..3).filter(|node| cluster.seen(*node).topology.is_some()) {
                    cluster.handle(node).propose(cluster.proposal(node));
                }
                rounds.next().is_none()
            });
        }
        println!("seed {seed}");
        cluster.heal();
        cluster
            .nodes
            .iter()
            .for_each(|node| node.write_ms.store(0, Relaxed));
        cluster.await_voters(&[0, 1, 2]);
        cluster.change_register(2);
    }
}

#[test]
fn the_register_rejects_a_primary_that_was_no_member() {
    let cluster = Cluster::formed();
    let (valid, stale) = (cluster.proposal(1), cluster.id(2));
    for _ in 0..5 {
        let forged = Register {
            primary: stale,
            members: [stale].into(),
            ..cluster.proposal(2)
        };
        cluster.roles();
        (0..3).for_each(|node| cluster.handle(node).propose(forged.clone()));
        // This round trip passes the proposal through the leader.
        cluster.roles();
        cluster.change_register(1);
    }
    assert_eq!(cluster.topology(1).register.members, valid.members);
}

#[test]
fn a_new_process_shows_that_the_old_one_is_gone_and_a_cut_does_not() {
    let mut cluster = Cluster::formed();
    cluster.roles();
    cluster.cut(0, &[1]);
    until(|| cluster.gossip(0).hears.len() == 1);
    cluster.stop(2);
    cluster.start(&[2]);
    until(|| cluster.seen(0).gone == [cluster.id(2)]);
}

#[test]
fn a_majority_that_starts_from_old_copies_causes_a_conflict() {
    for (lost, new) in [(1, 1), (1, 4), (4, 1)] {
        let mut cluster = Cluster::formed();
        cluster.world.allows_forks.store(true, Relaxed);
        let paths = [1, 2].map(|node| cluster.nodes[node].config.dir.join(FILE_NAME));
        let backups = paths.each_ref().map(|path| std::fs::read(path).unwrap());
        let change = |cluster: &Cluster, node: usize| {
            // The epochs of the two histories differ, and the longer one has the lower ones.
            let mut next = cluster.topology(node).register.successor();
            next.epoch += if (node == 0) == (lost < new) {
                100
            } else {
                1 + node as u64
            };
            until(|| {
                cluster.handle(node).propose(next.clone());
                cluster.topology(node).register == next
            });
        };
        (0..lost).for_each(|_| change(&cluster, 0));
        (0..3).for_each(|node| cluster.stop(node));
        paths
            .iter()
            .zip(backups)
            .for_each(|(path, bytes)| std::fs::write(path, bytes).unwrap());
        cluster.start(&[1, 2]);
        (0..new).for_each(|_| change(&cluster, 1));
        let before = cluster.image(0).raft.unwrap().known.register;
        cluster.start(&[0]);
        until(|| (0..3).all(|node| cluster.seen(node).has_conflict));
        assert_eq!(cluster.image(0).raft.unwrap().known.register, before);
    }
}
