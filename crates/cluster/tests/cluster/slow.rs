//! A primary with short timeouts, among modelled disks and links. The register accepts each proposal at once.

use std::collections::VecDeque;
use std::time::Duration;

use idem_cluster::failover::{Coordinator, LogState, RemovalReason, Rules, Service, Timeouts};
use idem_cluster::register::{NodeStatus, Problem, Register, Voter, minimum_members};
use idem_link::Progress;
use idem_protocol::{Lsn, NodeId};

/// A is the primary.
const A: usize = 0;
const B: usize = 1;
const C: usize = 2;
const IDS: [NodeId; 3] = [NodeId([1; 16]), NodeId([2; 16]), NodeId([3; 16])];
const MINUTE_MS: u64 = 60_000;

#[derive(Default)]
struct Machine {
    sync_ms: u64,
    round_trip_ms: u64,
    paused_until_ms: u64,
    is_dead: bool,
    /// Positions with their arrival times.
    link: VecDeque<(u64, Progress)>,
    received: Progress,
    /// The end time and the position of the running sync.
    sync: Option<(u64, Lsn)>,
    synced: Lsn,
}

impl Machine {
    /// Returns the ack of a running machine.
    fn step(&mut self, now_ms: u64, head: Progress) -> Option<Progress> {
        self.link.push_back((now_ms + self.round_trip_ms, head));
        if self.is_dead || now_ms < self.paused_until_ms {
            return None;
        }
        while let Some((_, position)) = self.link.pop_front_if(|(at, _)| *at <= now_ms) {
            self.received = position;
        }
        if self.received.lsn > self.synced {
            self.sync
                .get_or_insert((now_ms + self.sync_ms, self.received.lsn));
        }
        if let Some((_, lsn)) = self.sync.take_if(|(at, _)| *at <= now_ms) {
            self.synced = lsn;
        }
        Some(Progress {
            lsn: self.synced,
            ..self.received
        })
    }
}

#[derive(Debug, PartialEq)]
enum Change {
    Removed(usize, RemovalReason),
    Added(usize),
    Switchover,
}

struct Cluster {
    coordinator: Coordinator,
    voters: [Voter; 3],
    machines: [Machine; 3],
    end: Lsn,
    now_ms: u64,
    step_ms: u64,
    write_every_ms: u64,
}

impl Cluster {
    fn three() -> Cluster {
        Cluster::new(3, 25)
    }

    fn new(data_nodes: usize, lag_ms: u64) -> Cluster {
        let voters = [A, B, C].map(|index| Voter {
            id: IDS[index],
            address: format!("node-{index}:1").parse().expect("the address is valid"),
            peer_port: 2,
            is_witness: index >= data_nodes,
        });
        let register = Register {
            version: 1,
            epoch: 1,
            primary: IDS[A],
            members: IDS[..data_nodes].iter().copied().collect(),
            minimum: minimum_members(&voters),
        };
        let timeouts = Timeouts::from_millis(600, 900, lag_ms, 10_000);
        let (mut coordinator, end) = (Coordinator::new(Rules::new(IDS[A], 0), timeouts), Lsn::new(100));
        coordinator.caught_up();
        assert!(coordinator.learn(&register, &voters));
        coordinator.begin_epoch(end);
        let mut cluster = Cluster {
            coordinator,
            voters,
            machines: Default::default(),
            end,
            now_ms: 0,
            step_ms: 5,
            write_every_ms: 5,
        };
        cluster.stays(1000);
        cluster
    }

    /// Three nodes, just after the removal of C for its slow disk.
    fn without_slow_c() -> Cluster {
        let mut cluster = Cluster::three();
        cluster.machines[C].sync_ms = 200;
        cluster.expect(Change::Removed(C, RemovalReason::Slow), 1000, 1500);
        cluster
    }

    fn step(&mut self) -> Option<Change> {
        self.now_ms += self.step_ms;
        self.end = self
            .end
            .plus(self.now_ms.is_multiple_of(self.write_every_ms).into());
        let coordinator = &mut self.coordinator;
        let head = Progress {
            lsn: self.end,
            read_index: coordinator.read_index(),
        };
        self.machines[A].step(self.now_ms, head);
        for index in [B, C] {
            if let Some(ack) = self.machines[index].step(self.now_ms, head) {
                let status = NodeStatus {
                    is_healthy: true,
                    has_caught_up: true,
                    ..NodeStatus::default()
                };
                coordinator.acknowledge(IDS[index], ack);
                coordinator.receive_status(IDS[index], status);
            }
        }
        let log = LogState {
            epoch: 1,
            appended: self.end,
            written: self.end,
            synced: self.machines[A].synced,
            ..LogState::default()
        };
        let new = coordinator.tick(Duration::from_millis(self.now_ms), log)?;
        let changed = &coordinator.rules().register().members ^ &new.members;
        if coordinator.learn(&new, &self.voters) {
            return Some(Change::Switchover);
        }
        let index = IDS
            .iter()
            .position(|id| changed.contains(id))
            .expect("a member has changed");
        Some(match new.members.contains(&IDS[index]) {
            true => Change::Added(index),
            false => Change::Removed(
                index,
                coordinator
                    .removal_reason(IDS[index])
                    .expect("a removal has a reason"),
            ),
        })
    }

    /// The first change within `limit_ms`, and its delay.
    fn run(&mut self, limit_ms: u64) -> Option<(Change, u64)> {
        (1..=limit_ms / self.step_ms).find_map(|steps| Some((self.step()?, steps * self.step_ms)))
    }

    #[track_caller]
    fn stays(&mut self, duration_ms: u64) {
        assert_eq!(self.run(duration_ms), None);
    }

    #[track_caller]
    fn expect(&mut self, change: Change, earliest_ms: u64, latest_ms: u64) {
        let found = self.run(latest_ms + MINUTE_MS);
        let is_expected =
            |found: &(Change, u64)| found.0 == change && (earliest_ms..=latest_ms).contains(&found.1);
        assert!(found.as_ref().is_some_and(is_expected), "{found:?}");
    }

    fn pause(&mut self, index: usize, duration_ms: u64) {
        self.machines[index].paused_until_ms = self.now_ms + duration_ms;
    }

    #[track_caller]
    fn make_late(&mut self, index: usize) {
        self.pause(index, 1200);
        self.expect(Change::Removed(index, RemovalReason::Late), 600, 800);
    }

    fn kill(&mut self, index: usize) {
        self.machines[index].is_dead = true;
        self.coordinator.disconnect(IDS[index]);
        self.coordinator.note_gone(IDS[index]);
    }
}

#[test]
fn a_slow_disk_delays_no_reply_until_it_has_kept_up_for_ten_seconds() {
    let mut cluster = Cluster::without_slow_c();
    for _ in 0..600 {
        cluster.stays(100);
        assert_eq!(cluster.coordinator.rules().committed().lsn, cluster.end);
    }
    cluster.machines[C].sync_ms = 10;
    cluster.expect(Change::Added(C), 9500, 10_500);
    cluster.stays(MINUTE_MS);
    assert_eq!(cluster.coordinator.removal_reason(IDS[C]), None);
}

#[test]
fn prompt_heartbeats_do_not_hide_a_slow_disk_with_rare_writes() {
    let mut cluster = Cluster::three();
    (cluster.write_every_ms, cluster.machines[C].sync_ms) = (3000, 200);
    cluster.expect(Change::Removed(C, RemovalReason::Slow), 6000, 9500);
    cluster.stays(MINUTE_MS);
}

#[test]
fn a_slow_link_is_removed_without_any_write() {
    let mut cluster = Cluster::three();
    (cluster.write_every_ms, cluster.machines[C].round_trip_ms) = (u64::MAX, 200);
    cluster.expect(Change::Removed(C, RemovalReason::Slow), 1000, 1500);
    cluster.stays(MINUTE_MS);
}

#[test]
fn single_stalls_and_short_slow_periods_remove_no_member() {
    let mut cluster = Cluster::three();
    for index in [A, B, C].repeat(5) {
        cluster.pause(index, 550);
        cluster.stays(1000);
        cluster.machines[index].sync_ms = 50;
        cluster.stays(700);
        cluster.machines[index].sync_ms = 0;
        cluster.stays(1000);
    }
}

#[test]
fn a_lag_below_the_option_or_an_option_of_zero_changes_nothing() {
    for (lag_ms, delay_ms) in [(25, 20), (0, 200)] {
        for index in [A, C] {
            let mut cluster = Cluster::new(3, lag_ms);
            cluster.machines[index].round_trip_ms = delay_ms;
            cluster.stays(MINUTE_MS);
        }
    }
}

#[test]
fn a_slow_member_stays_while_the_minimum_needs_it() {
    let mut cluster = Cluster::three();
    cluster.kill(B);
    cluster.expect(Change::Removed(B, RemovalReason::Failed), 0, 10);
    cluster.machines[C].sync_ms = 200;
    cluster.stays(MINUTE_MS);
    // A failed node has delayed no reply, so it does not wait.
    cluster.machines[B].is_dead = false;
    cluster.expect(Change::Added(B), 0, 10);
    cluster.expect(Change::Removed(C, RemovalReason::Slow), 0, 2000);
}

#[test]
fn a_needed_node_is_added_without_its_wait() {
    let mut cluster = Cluster::without_slow_c();
    cluster.kill(B);
    cluster.expect(Change::Added(C), 0, 420);
    cluster.expect(Change::Removed(B, RemovalReason::Failed), 0, 200);
    cluster.stays(MINUTE_MS);
}

#[test]
fn commands_are_refused_only_if_no_waiting_node_can_replace_a_lost_member() {
    let mut cluster = Cluster::without_slow_c();
    for (lost, service) in [(B, Service::Open), (C, Service::Refusing)] {
        cluster.kill(lost);
        for _ in 0..50 {
            cluster.step();
            assert_eq!(cluster.coordinator.service(), Some(service));
        }
    }
}

#[test]
fn a_node_that_keeps_pausing_is_removed_once() {
    let mut cluster = Cluster::three();
    cluster.make_late(C);
    for _ in 0..30 {
        cluster.pause(C, 1200);
        cluster.stays(2000);
    }
}

#[test]
fn the_wait_doubles_up_to_ten_minutes_and_is_forgotten_after_an_hour() {
    let mut cluster = Cluster::three();
    cluster.step_ms = 100;
    for (member_minutes, wait_seconds) in [
        (1, 10),
        (1, 20),
        (1, 40),
        (1, 80),
        (1, 160),
        (1, 320),
        (1, 600),
        (59, 600),
        (61, 10),
    ] {
        cluster.stays(member_minutes * MINUTE_MS);
        cluster.make_late(C);
        cluster.expect(Change::Added(C), wait_seconds * 1000, wait_seconds * 1000 + 700);
    }
}

#[test]
fn a_slow_primary_switches_over() {
    for data_nodes in [2, 3] {
        let mut cluster = Cluster::new(data_nodes, 25);
        cluster.machines[A].sync_ms = 200;
        cluster.expect(Change::Switchover, 1000, 2500);
        assert_eq!(cluster.coordinator.status().problem, Some(Problem::Slow));
    }
}

#[test]
fn a_witness_is_no_rival_for_the_only_replica() {
    let mut cluster = Cluster::new(2, 25);
    cluster.machines[B].sync_ms = 200;
    cluster.stays(MINUTE_MS);
}

#[test]
fn with_a_witness_the_only_replica_rejoins_at_once() {
    let mut cluster = Cluster::new(2, 25);
    cluster.make_late(B);
    cluster.expect(Change::Added(B), 0, 700);
}

#[test]
fn with_a_witness_a_stalled_primary_adds_its_successor() {
    let mut cluster = Cluster::new(2, 25);
    cluster.make_late(B);
    cluster.pause(B, 2000);
    cluster.pause(A, 10 * MINUTE_MS);
    cluster.expect(Change::Added(B), 2000, 2100);
    cluster.expect(Change::Switchover, 0, 100);
}

#[test]
fn equally_slow_nodes_change_nothing_in_any_phase() {
    for (sync_ms, round_trip_ms) in [(200, 0), (200, 60), (0, 60), (0, 200)] {
        for write_every_ms in [5, 70, 205, 330] {
            for offsets_ms in [[0, 0, 100], [0, 60, 190], [190, 0, 0], [100, 190, 10]] {
                let mut cluster = Cluster::three();
                cluster.write_every_ms = write_every_ms;
                for index in [A, B, C] {
                    cluster.machines[index].sync_ms = sync_ms;
                    cluster.machines[index].round_trip_ms = if index == A { 0 } else { round_trip_ms };
                    cluster.pause(index, offsets_ms[index]);
                }
                cluster.stays(10_000);
            }
        }
    }
}

#[test]
fn a_node_that_can_replace_a_slow_member_waits_only_ten_seconds() {
    let mut cluster = Cluster::three();
    cluster.make_late(C);
    cluster.expect(Change::Added(C), 10_000, 10_700);
    cluster.stays(1000);
    cluster.make_late(C);
    cluster.machines[B].sync_ms = 200;
    cluster.expect(Change::Added(C), 10_000, 10_700);
    cluster.expect(Change::Removed(B, RemovalReason::Slow), 0, 500);
    cluster.stays(MINUTE_MS);
}

#[test]
fn a_primary_that_is_slow_again_stays_unhealthy_for_longer() {
    let mut cluster = Cluster::three();
    for wait_ms in [10_000, 20_000, 40_000] {
        cluster.machines[A].sync_ms = 200;
        cluster.expect(Change::Switchover, 1000, 2500);
        cluster.machines[A].sync_ms = 0;
        let began_ms = cluster.now_ms;
        while !cluster.coordinator.status().is_healthy {
            cluster.coordinator.receive_heartbeat();
            cluster.step();
        }
        assert_eq!(cluster.now_ms - began_ms, wait_ms);
        let back = cluster
            .coordinator
            .rules()
            .propose_primary(IDS[A], false)
            .unwrap();
        assert!(cluster.coordinator.learn(&back, &cluster.voters));
        cluster.coordinator.begin_epoch(cluster.end);
    }
}

#[test]
fn the_ack_delay_shows_the_whole_wait_for_two_slow_disks() {
    let mut cluster = Cluster::three();
    (
        cluster.write_every_ms,
        cluster.machines[B].sync_ms,
        cluster.machines[C].sync_ms,
    ) = (500, 300, 300);
    cluster.stays(1000);
    for _ in 0..100 {
        cluster.stays(35);
        assert_eq!(cluster.coordinator.ack_delay().as_millis(), 300);
    }
}

#[test]
fn a_stall_of_a_shared_disk_removes_no_member() {
    let mut cluster = Cluster::three();
    for (index, duration_ms) in [(A, 700), (B, 710), (C, 800)] {
        cluster.pause(index, duration_ms);
    }
    cluster.stays(MINUTE_MS);
}

#[test]
fn a_stall_of_both_replicas_removes_neither() {
    let mut cluster = Cluster::three();
    cluster.pause(B, 700);
    cluster.pause(C, 800);
    cluster.stays(MINUTE_MS);
}

#[test]
fn the_reported_wait_ends_with_the_addition() {
    let mut cluster = Cluster::three();
    cluster.make_late(C);
    cluster.stays(4000);
    let wait_ms = cluster
        .coordinator
        .rejoin_wait(IDS[C])
        .as_millis()
        .try_into()
        .unwrap();
    cluster.expect(Change::Added(C), wait_ms, wait_ms);
    assert_eq!(
        IDS.map(|id| cluster.coordinator.rejoin_wait(id)),
        [Duration::ZERO; 3]
    );
}
