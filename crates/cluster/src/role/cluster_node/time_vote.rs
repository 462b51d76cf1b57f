//! Collects the votes on the cluster's time. [`idem_protocol::clock`] has the rules.
//!
//! Each status carries its node's vote, so the vote needs no message of its own. A delayed status gives an earlier time,
//! which only makes records live longer.

use std::collections::BTreeMap;
use std::time::Duration;

use idem_protocol::clock::{agree, differ, majority_clock, median};
use idem_protocol::{Address, NodeId, UnixMs};

use crate::register::{ClockReport, Topology};
use crate::role::effect::Level;
use crate::role::local::Local;

/// The voters whose wall clocks need an operator, each with a lead in milliseconds.
#[derive(Debug, Default)]
pub struct WrongClocks {
    /// The clocks that differ from a majority, with their lead over it.
    pub outvoted: Vec<(Address, i64)>,
    /// All clocks, if they have no majority, with their lead over the cluster's time. That time may be the wrong one.
    pub disputed: Vec<(Address, i64)>,
}

#[derive(Debug, Default)]
pub(super) struct TimeVote {
    /// The last report of each other voter, and its arrival.
    reports: BTreeMap<NodeId, (ClockReport, Duration)>,
    /// The wait for missing votes counts from the first report, because the node may have been alone for long.
    first_report_at: Option<Duration>,
}

impl TimeVote {
    pub(super) fn receive(&mut self, node: NodeId, report: ClockReport, now: Duration) {
        self.first_report_at.get_or_insert(now);
        self.reports.insert(node, (report, now));
    }

    /// Forgets the nodes that are no longer voters.
    pub(super) fn retain_voters(&mut self, topology: &Topology) {
        self.reports.retain(|node, _| topology.voter(*node).is_some());
    }

    /// The time at which this node may begin an epoch, or `None` while it must wait for further votes.
    pub(super) fn result(&self, topology: &Topology, local: &Local) -> Option<UnixMs> {
        let votes_ms = self.clocks(topology, local).map(|(_, clock)| clock.vote_ms);
        let has_waited = self
            .first_report_at
            .is_some_and(|at| local.since(at) >= local.inputs.timeouts.failover);
        let median_ms = median(votes_ms.collect(), topology.voters.len(), has_waited)?;
        // Only the node's own vote has no delay. Without this preference, each restart would set the cluster's time back.
        let own_ms = local.clock_report().vote_ms;
        let time_ms = if agree(own_ms, median_ms) {
            own_ms
        } else {
            median_ms
        };
        Some(UnixMs::new(time_ms).max(local.inputs.log_time))
    }

    /// Sets the clock of a new primary, if the vote has a result.
    pub(super) fn conclude(&self, topology: &Topology, local: &mut Local) {
        let Some(time) = self.result(topology, local) else {
            return;
        };
        let votes = self
            .clocks(topology, local)
            .map(|(address, clock)| format!("{address} {}", clock.vote_ms));
        let text = format!(
            "the cluster's time is {time} ms; the log's time is {}, and the votes are {}",
            local.inputs.log_time,
            Vec::from_iter(votes).join(", ")
        );
        local.log(Level::Info, text);
        local.adopt_time(time);
    }

    /// Compares the voters' wall clocks with each other.
    pub(super) fn wrong_clocks(&self, topology: &Topology, local: &Local) -> WrongClocks {
        let walls_ms = Vec::from_iter(self.clocks(topology, local).map(|(_, clock)| clock.wall_ms));
        let majority_ms = majority_clock(&walls_ms);
        let reference_ms = majority_ms.unwrap_or(local.inputs.time.get());
        let mut wrong = WrongClocks::default();
        for (address, clock) in self.clocks(topology, local) {
            let lead_ms = clock
                .wall_ms
                .cast_signed()
                .saturating_sub(reference_ms.cast_signed());
            if majority_ms.is_none() {
                wrong.disputed.push((address.clone(), lead_ms));
            } else if differ(clock.wall_ms, reference_ms) {
                wrong.outvoted.push((address.clone(), lead_ms));
            }
        }
        wrong
    }

    /// The present readings of the voters that have reported, including this node.
    fn clocks<'a>(
        &'a self,
        topology: &'a Topology,
        local: &'a Local,
    ) -> impl Iterator<Item = (&'a Address, ClockReport)> {
        topology.voters.iter().filter_map(|voter| {
            if voter.id == local.id {
                return Some((&voter.address, local.clock_report()));
            }
            let (report, at) = self.reports.get(&voter.id)?;
            let age_ms = u64::try_from(local.since(*at).as_millis()).unwrap_or(u64::MAX);
            let present = ClockReport {
                vote_ms: report.vote_ms.saturating_add(age_ms),
                wall_ms: report.wall_ms.saturating_add(age_ms),
                ..*report
            };
            Some((&voter.address, present))
        })
    }
}

/// Sets the clock of a witness, which gets no heartbeats, from the primary's report. The witness would otherwise vote
/// for its wall clock, also in a cluster whose time is behind that.
pub(super) fn follow_as_witness(primary: ClockReport, local: &mut Local) {
    if !primary.is_cluster_time {
        return;
    }
    let own = local.inputs.time;
    let is_right = agree(own.get(), primary.vote_ms);
    local.adopt_time(if is_right {
        own
    } else {
        UnixMs::new(primary.vote_ms)
    });
}
