//! The timing of one coordinator, in steps of one millisecond. Each test scripts the other nodes.

use std::time::Duration;

use idem_cluster::failover::{Coordinator, LogState, Rules, Service, SwitchoverError, Timeouts};
use idem_cluster::register::{LogFormat, NodeStatus, Problem, Register, Voter};
use idem_link::Progress;
use idem_protocol::wal::FORMAT_VERSION;
use idem_protocol::{Lsn, NodeId};

/// A is the node under test.
const A: NodeId = NodeId([1; 16]);
const B: NodeId = NodeId([2; 16]);
const C: NodeId = NodeId([3; 16]);

const MEMBER_MS: u64 = 1000;
const FAILOVER_MS: u64 = 2000;
/// The end of A's log at the start of a test.
const END: u64 = 100;

struct Node {
    coordinator: Coordinator,
    log: LogState,
    now_ms: u64,
}

/// The delay of a proposal in milliseconds, its primary and its members.
type Proposal = Option<(u64, NodeId, Vec<NodeId>)>;

fn voter(id: NodeId) -> Voter {
    Voter {
        id,
        address: format!("{id}:1").parse().expect("the address is valid"),
        peer_port: 2,
        is_witness: false,
    }
}

impl Node {
    fn new(primary: NodeId, members: &[NodeId], has_restarted: bool) -> Node {
        let timeouts = Timeouts::from_millis(MEMBER_MS, FAILOVER_MS, 0, 0);
        let mut coordinator = Coordinator::new(Rules::new(A, 0), timeouts);
        if !has_restarted {
            coordinator.caught_up();
        }
        let register = Register {
            version: 1,
            epoch: 1,
            primary,
            members: members.iter().copied().collect(),
            minimum: 2,
        };
        assert!(coordinator.learn(&register, &[A, B, C].map(voter)));
        let mut node = Node {
            coordinator,
            log: LogState {
                epoch: 1,
                ..LogState::default()
            },
            now_ms: 0,
        };
        node.append(END);
        node.log.synced = node.log.written;
        node
    }

    /// A follows B.
    fn replica() -> Node {
        Node::new(B, &[A, B, C], false)
    }

    fn primary(members: &[NodeId]) -> Node {
        let mut node = Node::new(A, members, false);
        node.coordinator.begin_epoch(Lsn::new(END));
        assert_eq!(node.run(10, |node| node.acks(members)), None);
        node
    }

    /// Calls `script` before each tick, and stops at the first proposal.
    fn run(&mut self, limit_ms: u64, mut script: impl FnMut(&mut Node)) -> Proposal {
        (1..=limit_ms).find_map(|delay_ms| {
            self.now_ms += 1;
            script(self);
            let proposal = self
                .coordinator
                .tick(Duration::from_millis(self.now_ms), self.log)?;
            Some((delay_ms, proposal.primary, proposal.members.into_iter().collect()))
        })
    }

    fn append(&mut self, bytes: u64) {
        self.log.appended = self.log.appended.plus(bytes);
        self.log.written = self.log.appended;
    }

    /// Appends a record, which `nodes` sync at once.
    fn write(&mut self, nodes: &[NodeId]) {
        self.append(1);
        assert_eq!(self.run(1, |node| node.acks(nodes)), None);
    }

    fn acks(&mut self, nodes: &[NodeId]) {
        for node in nodes {
            match *node {
                A => self.log.synced = self.log.written,
                other => self.ack(other, self.log.written.get()),
            }
        }
    }

    fn ack(&mut self, node: NodeId, lsn: u64) {
        self.coordinator.acknowledge(
            node,
            Progress {
                lsn: Lsn::new(lsn),
                read_index: self.coordinator.read_index(),
            },
        );
    }

    /// `node` reports that it is a healthy replica whose log ends at `end`.
    fn report(&mut self, node: NodeId, end: u64) {
        self.report_with(node, |status| status.durable = Lsn::new(end));
    }

    /// Like [`Node::report`], for a node of the previous format.
    fn report_older(&mut self, node: NodeId) {
        self.report_with(node, |status| status.format = LogFormat(FORMAT_VERSION - 1));
    }

    /// The register names A in a new epoch, as after a switchover. Returns whether A takes the role.
    fn is_named_primary(&mut self, voters: &[Voter]) -> bool {
        let register = self.coordinator.rules().propose_primary(A, false);
        let register = register.expect("A is a member");
        assert!(self.coordinator.learn(&register, voters));
        self.coordinator.status().is_primary
    }

    fn report_with(&mut self, node: NodeId, change: impl FnOnce(&mut NodeStatus)) {
        let mut status = NodeStatus {
            version: self.coordinator.status().version,
            is_healthy: true,
            has_caught_up: self.coordinator.status().has_caught_up,
            log_epoch: 1,
            durable: Lsn::new(END),
            ..NodeStatus::default()
        };
        change(&mut status);
        self.coordinator.receive_status(node, status);
    }
}

#[test]
fn a_silent_member_is_removed_exactly_at_the_member_timeout() {
    let mut node = Node::primary(&[A, B, C]);
    node.write(&[A, B]);
    assert_eq!(
        node.run(9000, |node| node.acks(&[B])),
        Some((MEMBER_MS, A, vec![A, B]))
    );
    assert_eq!(
        node.run(9000, |node| node.acks(&[B])),
        Some((50, A, vec![A, B])),
        "the proposal is repeated"
    );
    assert_eq!(node.coordinator.rules().committed().lsn.get(), END);
}

#[test]
fn a_member_that_is_no_longer_a_voter_is_removed_without_a_timeout() {
    let mut node = Node::primary(&[A, B, C]);
    let register = node.coordinator.rules().register().clone();
    assert!(!node.coordinator.learn(&register, &[A, B].map(voter)));
    assert_eq!(node.run(9000, |node| node.acks(&[B])), Some((1, A, vec![A, B])));
}

#[test]
fn a_lone_primary_removes_no_member_and_refuses_commands() {
    let mut node = Node::primary(&[A, B, C]);
    node.write(&[A]);
    let phases = [
        (MEMBER_MS - 1, Service::Open),
        (1, Service::Refusing),
        (FAILOVER_MS - MEMBER_MS - 1, Service::Refusing),
        (1, Service::TimedOut),
    ];
    for (duration_ms, service) in phases {
        assert_eq!(node.run(duration_ms, |_| ()), None);
        assert_eq!(node.coordinator.service(), Some(service));
    }
    node.write(&[A, B, C]);
    assert_eq!(node.coordinator.service(), Some(Service::Open));
}

#[test]
fn a_primary_that_loses_both_members_within_a_heartbeat_removes_neither() {
    let mut node = Node::primary(&[A, B, C]);
    node.write(&[A, B]);
    assert_eq!(node.run(100, |node| node.acks(&[B])), None);
    assert_eq!(node.run(9000, |_| ()), None);
}

#[test]
fn a_member_asks_exactly_at_the_failover_timeout_after_the_last_heartbeat() {
    let mut node = Node::replica();
    assert_eq!(node.run(FAILOVER_MS - 1, |node| node.report(C, END)), None);
    node.coordinator.receive_heartbeat();
    assert_eq!(
        node.run(9000, |node| node.report(C, END)),
        Some((FAILOVER_MS, A, vec![A, C]))
    );
}

#[test]
fn silence_before_the_addition_does_not_count() {
    let mut node = Node::new(B, &[B, C], false);
    assert_eq!(node.run(9000, |node| node.report(C, END)), None);
    let mut register = node.coordinator.rules().register().successor();
    register.members.insert(A);
    assert!(!node.coordinator.learn(&register, &[A, B, C].map(voter)));
    assert_eq!(
        node.run(9000, |node| node.report(C, END)),
        Some((FAILOVER_MS, A, vec![A, C]))
    );
}

#[test]
fn silence_before_the_first_report_does_not_count() {
    let mut node = Node::replica();
    assert_eq!(node.run(9000, |_| ()), None);
    assert_eq!(
        node.run(9000, |node| node.report(C, END)),
        Some((FAILOVER_MS, A, vec![A, C]))
    );
}

#[test]
fn a_restarted_primary_is_replaced_at_once_and_stays_a_member() {
    let reports = |node: &mut Node| [B, C].into_iter().for_each(|other| node.report(other, END));
    assert_eq!(Node::replica().run(9000, reports), Some((1, A, vec![A, B, C])));
}

#[test]
fn an_isolated_or_stalled_member_and_a_removed_node_never_ask() {
    assert_eq!(Node::replica().run(9000, |_| ()), None);
    assert_eq!(
        Node::new(B, &[B, C], false).run(9000, |node| node.report(C, END)),
        None
    );
    let mut stalled = Node::replica();
    stalled.append(1);
    assert_eq!(stalled.run(9000, |node| node.report(C, END)), None);
}

#[test]
fn a_member_waits_two_more_timeouts_for_a_longer_log() {
    let proposal = Node::replica().run(9000, |node| node.report(C, END + 1));
    assert_eq!(proposal, Some((3 * FAILOVER_MS, A, vec![A, C])));
}

#[test]
fn a_restarted_member_needs_another_member_whose_log_is_not_longer() {
    let mut node = Node::new(B, &[A, B], true);
    assert_eq!(node.run(9000, |node| node.report(C, END)), None);
    assert_eq!(node.run(9000, |node| node.report(B, END + 1)), None);
    assert_eq!(
        node.run(9000, |node| node.report(B, END)),
        Some((1, A, vec![A, B]))
    );

    let mut alone = Node::new(A, &[A], true);
    assert!(
        !alone.coordinator.rules().is_primary(),
        "an earlier process asked for this epoch"
    );
    assert_eq!(alone.run(9000, |node| node.report(C, 0)), Some((1, A, vec![A])));
}

#[test]
fn a_suspension_counts_as_200_ms() {
    let mut primary = Node::primary(&[A, B, C]);
    primary.write(&[A, B]);
    primary.now_ms += 60_000;
    assert_eq!(
        primary.run(9000, |node| node.acks(&[B])),
        Some((MEMBER_MS - 199, A, vec![A, B]))
    );

    let mut replica = Node::replica();
    replica.now_ms += 60_000;
    assert_eq!(
        replica.run(9000, |node| node.report(C, END)),
        Some((FAILOVER_MS - 199, A, vec![A, C]))
    );
}

#[test]
fn a_primary_with_a_stalled_disk_stops_its_heartbeats_and_removes_no_member() {
    let mut node = Node::primary(&[A, B, C]);
    node.write(&[B]);
    assert_eq!(node.run(MEMBER_MS, |node| node.acks(&[B])), None);
    let read_index = node.coordinator.read_index();
    assert!(read_index >= 10 && !node.coordinator.status().is_healthy);
    assert_eq!(node.run(9000, |node| node.acks(&[B])), None);
    assert_eq!(node.coordinator.read_index(), read_index);
    node.write(&[A, B, C]);
    // One completed sync must not prevent the failover.
    assert_eq!(node.run(2 * FAILOVER_MS - 2, |node| node.acks(&[B, C])), None);
    assert_eq!(
        (node.coordinator.read_index(), node.coordinator.service()),
        (read_index, Some(Service::TimedOut))
    );
    node.write(&[A, B, C]);
    assert_eq!(node.coordinator.read_index(), read_index + 1);
}

#[test]
fn a_slower_node_joins_under_steady_load_and_a_distant_one_delays_no_reply() {
    for (lag_ms, joins) in [(1, true), (400, true), (600, false)] {
        let mut node = Node::primary(&[A, B]);
        assert_eq!(node.run(1000, |node| node.acks(&[B])), None);
        node.append(1000);
        // The primary writes one byte per millisecond.
        let proposal = node.run(3000, |node| {
            node.append(1);
            node.acks(&[A, B]);
            node.ack(C, node.log.written.get() - lag_ms);
        });
        assert_eq!(
            proposal.map(|(.., members)| members),
            joins.then(|| vec![A, B, C]),
            "{lag_ms}"
        );
        assert!(joins || node.coordinator.rules().committed().lsn == node.log.written);
    }
}

#[test]
fn a_switchover_waits_for_all_records_and_ends_after_900_ms() {
    let mut node = Node::primary(&[A, B, C]);
    node.write(&[A, B]);
    assert_eq!(
        node.coordinator.begin_switchover(Some(A)),
        Err(SwitchoverError::NoTarget)
    );
    assert_eq!(node.coordinator.begin_switchover(Some(C)), Ok(C));
    assert_eq!(
        node.coordinator.begin_switchover(None),
        Err(SwitchoverError::InProgress)
    );
    for (duration_ms, service) in [(899, Service::Paused), (1, Service::Open)] {
        assert_eq!(node.run(duration_ms, |node| node.acks(&[B])), None);
        assert_eq!(node.coordinator.service(), Some(service));
    }
    assert_eq!(node.coordinator.begin_switchover(None), Ok(B));
    assert_eq!(
        node.run(9000, |node| node.acks(&[B, C])),
        Some((1, B, vec![A, B, C]))
    );
}

#[test]
fn force_ends_the_wait_of_a_restarted_member_for_a_limited_time() {
    let mut node = Node::new(B, &[A, B], true);
    node.coordinator.force_election(Duration::from_millis(100));
    assert_eq!(node.run(100, |_| ()), None, "an isolated node asks nothing");
    assert_eq!(node.run(9000, |node| node.report(C, 0)), None);
    assert!(node.coordinator.lacks_proof());
    node.coordinator.force_election(Duration::from_millis(100));
    assert_eq!(node.run(9000, |node| node.report(C, 0)), Some((1, A, vec![A, B])));
}

#[test]
fn a_dead_primary_is_replaced_once_the_logs_are_final() {
    for (is_receiving, is_other_final, delay_ms) in
        [(false, true, 1), (false, false, 300), (true, true, FAILOVER_MS)]
    {
        let mut node = Node::replica();
        node.coordinator.note_gone(B);
        node.coordinator.set_receiving(is_receiving);
        let proposal = node.run(9000, |node| {
            node.report_with(C, |status| status.is_log_final = is_other_final)
        });
        assert_eq!(proposal, Some((delay_ms, A, vec![A, C])));
    }
}

#[test]
fn a_member_that_cannot_acknowledge_is_removed_at_once_and_a_damaged_one_stays() {
    use Problem::{Damaged, Leaving, Unwritable};
    for problem in [Unwritable, Leaving, Damaged] {
        let script = |node: &mut Node| {
            node.acks(&[B, C]);
            node.report_with(C, |status| status.problem = Some(problem));
        };
        let removal = (problem != Damaged).then(|| (1, A, vec![A, B]));
        assert_eq!(
            Node::primary(&[A, B, C]).run(3000, script),
            removal,
            "{problem:?}"
        );
        assert_eq!(
            Node::primary(&[A, B]).run(3000, script).is_some(),
            problem == Damaged
        );
    }
    let mut node = Node::primary(&[A, B, C]);
    node.coordinator.note_gone(C);
    assert_eq!(
        node.run(3000, |node| node.acks(&[B, C])),
        None,
        "its link still works"
    );
    node.coordinator.disconnect(C);
    assert_eq!(node.run(3000, |node| node.acks(&[B])), Some((1, A, vec![A, B])));
}

#[test]
fn a_full_member_is_removed_only_if_the_primary_has_space() {
    for primary_lacks_space in [false, true] {
        let mut node = Node::primary(&[A, B, C]);
        node.log.lacks_space = primary_lacks_space;
        let change = node.run(3000, |node| {
            node.acks(&[B, C]);
            // No healthy member can take the primary's role.
            node.report_with(B, |status| status.is_healthy = false);
            node.report_with(C, |status| {
                status.is_healthy = false;
                status.lacks_space = true;
            });
        });
        assert_eq!(change.is_none(), primary_lacks_space, "{change:?}");
    }
}

#[test]
fn a_node_with_a_stalled_disk_is_removed_when_it_is_late_and_is_not_added() {
    let script = |node: &mut Node| {
        node.acks(&[B]);
        node.ack(C, END);
        node.report_with(C, |status| status.problem = Some(Problem::Stalled));
    };
    let mut node = Node::primary(&[A, B, C]);
    node.write(&[A, B]);
    assert_eq!(node.run(3000, script), Some((MEMBER_MS, A, vec![A, B])));
    assert_eq!(Node::primary(&[A, B]).run(3000, script), None);
}

/// With syncs of 300 ms, the first acks of an epoch take 1.5 s.
#[test]
fn a_member_of_a_new_epoch_is_late_only_a_timeout_after_the_other_member() {
    for first_ack_ms in [MEMBER_MS - 10, 1500] {
        let mut node = Node::new(A, &[A, B, C], false);
        node.coordinator.begin_epoch(Lsn::new(END));
        assert_eq!(node.run(first_ack_ms, |_| ()), None);
        assert_eq!(node.run(MEMBER_MS, |node| node.acks(&[B])), None);
        assert_eq!(node.run(1, |node| node.acks(&[B])), Some((1, A, vec![A, B])));
    }
}

#[test]
fn an_unhealthy_primary_hands_over_only_to_a_healthy_member() {
    type Fault = fn(&mut Node);
    let faults: [(Fault, u64, &[NodeId]); 4] = [
        (|node| node.log.lacks_space = true, 1, &[A, B, C]),
        (|node| node.log.is_damaged = true, 1, &[A, B, C]),
        (|node| node.log.is_unwritable = true, 1, &[B, C]),
        (|node| node.append(1), MEMBER_MS + 1, &[B, C]),
    ];
    for (fault, delay_ms, members) in faults {
        for is_any_healthy in [true, false] {
            let mut node = Node::primary(&[A, B, C]);
            fault(&mut node);
            let proposal = node.run(9000, |node| {
                node.acks(&[B, C]);
                node.report_with(B, |status| status.is_healthy = is_any_healthy);
                node.report_with(C, |status| status.is_healthy = false);
            });
            assert_eq!(proposal, is_any_healthy.then(|| (delay_ms, B, members.to_vec())));
        }
    }
}

#[test]
fn a_stalled_primary_keeps_its_role_if_the_members_stall_too() {
    let mut node = Node::primary(&[A, B, C]);
    node.append(1);
    assert_eq!(
        node.run(9000, |node| [B, C]
            .into_iter()
            .for_each(|other| node.report(other, END))),
        None
    );
}

#[test]
fn a_damaged_primary_hands_over_although_no_member_can_follow_it() {
    let mut node = Node::new(A, &[A, B, C], false);
    node.coordinator.begin_epoch(Lsn::new(END));
    node.log.is_damaged = true;
    assert_eq!(
        node.run(9000, |node| node.report(C, END)),
        Some((901, C, vec![A, B, C]))
    );
}

#[test]
fn an_unhealthy_member_asks_last_and_is_healthy_after_ten_seconds() {
    for (is_other_healthy, delay_ms) in [(true, 3 * FAILOVER_MS), (false, FAILOVER_MS)] {
        let mut node = Node::replica();
        node.log.is_damaged = true;
        let proposal = node.run(9000, |node| {
            node.report_with(C, |status| status.is_healthy = is_other_healthy)
        });
        assert_eq!(proposal, Some((delay_ms, A, vec![A, C])));
        node.log.is_damaged = false;
        for (duration_ms, health) in [(9999, "recovering"), (1, "ok")] {
            (0..duration_ms).for_each(|_| drop(node.run(1, |_| ())));
            assert_eq!(node.coordinator.status().health(), health);
        }
    }
}

#[test]
fn a_member_waits_longer_after_each_epoch_that_committed_nothing() {
    let mut node = Node::replica();
    for (has_committed, timeouts) in [(false, 2), (false, 4), (true, 1), (false, 1), (false, 2)] {
        let register = node.coordinator.rules().propose_primary(B, false).unwrap();
        assert!(node.coordinator.learn(&register, &[A, B, C].map(voter)));
        if has_committed {
            node.report_with(B, |status| {
                (status.is_primary, status.log_epoch, status.committed) =
                    (true, register.epoch, Lsn::new(END));
            });
        }
        let proposal = node.run(20_000, |node| node.report(C, END));
        assert_eq!(proposal, Some((timeouts * FAILOVER_MS, A, vec![A, C])));
    }
}

#[test]
fn the_register_accepts_exactly_the_changes_that_keep_a_complete_log() {
    let current = Node::new(B, &[A, B], false)
        .coordinator
        .rules()
        .register()
        .clone();
    let sets = (0..8).map(|bits| {
        (0..3)
            .filter(|bit| bits >> bit & 1 == 1)
            .map(|bit| [A, B, C][bit])
            .collect()
    });
    for members in sets {
        for (primary, epoch) in [A, B, C]
            .into_iter()
            .flat_map(|node| [0, 1, 2].map(|epoch| (node, epoch)))
        {
            let next = Register {
                epoch,
                primary,
                members: Clone::clone(&members),
                ..current.successor()
            };
            let is_change_of_members = (primary, epoch) == (B, 1);
            let is_failover = epoch == 2 && !next.members.contains(&C);
            let is_valid = next.members.contains(&primary) && (is_change_of_members || is_failover);
            assert_eq!(current.clone().compare_and_set(&next), is_valid, "{next:?}");
            assert!(!(is_valid && (current.contradicts(&next) || next.contradicts(&current))));
        }
    }
    assert!(!current.accepts(&Register {
        minimum: 0,
        ..current.successor()
    }));
}

#[test]
fn replies_outlast_a_removal_that_waits_for_a_raft_election() {
    let mut node = Node::primary(&[A, B, C]);
    node.write(&[A, B]);
    for (duration_ms, service) in [(2 * FAILOVER_MS - 1, Service::Open), (1, Service::TimedOut)] {
        (0..duration_ms).for_each(|_| _ = node.run(1, |node| node.acks(&[B])));
        assert_eq!(node.coordinator.service(), Some(service));
    }
}

#[test]
fn an_upgraded_member_asks_only_once_another_data_node_could_follow_it() {
    let mut node = Node::replica();
    node.report_older(B);
    node.coordinator.note_gone(B);
    node.coordinator.force_election(Duration::from_secs(60));
    assert_eq!(node.run(30_000, |node| node.report_older(C)), None);
    assert!(node.coordinator.lacks_followers() && !node.coordinator.lacks_proof());
    assert!(
        !node.coordinator.status().has_caught_up,
        "C would wait for a better candidate"
    );

    assert_eq!(
        node.run(9000, |node| node.report(C, END)),
        Some((1, A, vec![A, C]))
    );
    assert!(node.coordinator.status().has_caught_up);
}

#[test]
fn an_upgraded_member_declines_a_switchover_unless_a_running_node_could_follow_it() {
    type Script = fn(&mut Node);
    let cases: [(Script, bool); 4] = [
        (|node| node.report_older(C), false),
        (|node| node.report(C, END), true),
        (
            |node| {
                node.report(C, END);
                node.coordinator.note_gone(C);
            },
            false,
        ),
        (|_| (), false),
    ];
    for (index, (script, takes_role)) in cases.into_iter().enumerate() {
        let mut node = Node::replica();
        node.report_older(B);
        script(&mut node);
        assert_eq!(
            node.is_named_primary(&[A, B, C].map(voter)),
            takes_role,
            "{index}"
        );
    }
    // Without an older node, silent members are no reason to decline.
    assert!(Node::replica().is_named_primary(&[A, B, C].map(voter)));
}

#[test]
fn with_a_witness_an_upgraded_member_takes_the_role_and_serves_alone() {
    let voters = [
        voter(A),
        voter(B),
        Voter {
            is_witness: true,
            ..voter(C)
        },
    ];
    let mut node = Node::new(B, &[A, B], false);
    let register = Register {
        minimum: 1,
        ..node.coordinator.rules().register().successor()
    };
    assert!(!node.coordinator.learn(&register, &voters));
    let reports = |node: &mut Node| [B, C].into_iter().for_each(|other| node.report_older(other));
    assert_eq!(node.run(9000, reports), Some((1, A, vec![A])));
    assert!(node.is_named_primary(&voters));
}

#[test]
fn an_upgraded_primary_keeps_no_older_member() {
    let mut primary = Node::primary(&[A, B, C]);
    primary.report_older(C);
    assert_eq!(
        primary.run(9000, |node| node.acks(&[B])),
        Some((1, A, vec![A, B]))
    );

    let reports = |node: &mut Node| {
        node.report_older(B);
        node.report(C, END);
    };
    assert_eq!(Node::replica().run(9000, reports), Some((1, A, vec![A, C])));
}
