//! Collects the votes on the cluster's time. [`idem_protocol::clock`] has the rules.
//!
//! Each status carries its node's vote, so the vote needs no message of its own. A delayed status gives an earlier time,
//! which only makes records live longer.

use std::collections::BTreeMap;
use std::time::Duration;

use idem_protocol::clock::{agree, median};
use idem_protocol::{Address, NodeId, UnixMs};

use crate::register::{ClockReport, Topology};
use crate::role::effect::Level;
use crate::role::local::Local;

/// The operator learns of a wall clock that differs by more than this.
const WRONG_ABOVE_MS: u64 = 60_000;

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

    /// The voters whose wall clock differs from the cluster's time by over a minute, each with its lead in milliseconds.
    ///
    /// The cluster's time can stay behind after a vote. The list is therefore empty if the wall clocks agree with each
    /// other, because the operator has no clock to correct.
    pub(super) fn wrong_clocks(&self, topology: &Topology, local: &Local) -> Vec<(Address, i64)> {
        let own_wall_ms = local.clock_report().wall_ms;
        let differs = |clock: &ClockReport, time_ms: u64| clock.wall_ms.abs_diff(time_ms) > WRONG_ABOVE_MS;
        let clocks = || self.clocks(topology, local);
        if local.doubts_clock || !clocks().any(|(_, clock)| differs(&clock, own_wall_ms)) {
            return Vec::new();
        }
        let time_ms = local.inputs.time.get();
        let lead_ms = |clock: ClockReport| clock.wall_ms.cast_signed().saturating_sub(time_ms.cast_signed());
        clocks()
            .filter(|(_, clock)| differs(clock, time_ms))
            .map(|(address, clock)| (address.clone(), lead_ms(clock)))
            .collect()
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
