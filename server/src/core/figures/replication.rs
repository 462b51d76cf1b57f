//! Figures about the role, the links and the cluster. ROLE, SENTINEL and `/readyz` share some of them.

use std::time::Duration;

use idem_cluster::failover::RemovalReason;
use idem_cluster::register::{Problem, Register};
use idem_cluster::role::{
    ClusterState, LinkRefusal, LinkState, NodeRow, NodeState, Overview, RoleMachine, Upstream,
};
use idem_engine::Node;
use idem_protocol::Lsn;
use idem_replica::Address;

use crate::config::Options;
use crate::core::{Phase, State};
use crate::os::clock::boot_time;
use crate::stats::{Metric, Page};

/// The names of the variants of [`ShownRole`], in their order.
pub(crate) const ROLES: [&str; 3] = ["primary", "replica", "witness"];

/// The role that metrics and health checks report.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum ShownRole {
    Primary,
    Replica,
    Witness,
}

impl ShownRole {
    pub(crate) fn name(self) -> &'static str {
        ROLES[self as usize]
    }
}

pub(crate) fn role(state: &State, node: &Node) -> ShownRole {
    match state.role.cluster() {
        Some(cluster) if cluster.is_witness() => ShownRole::Witness,
        _ if node.is_replica() => ShownRole::Replica,
        _ => ShownRole::Primary,
    }
}

/// The age of a replica's data. `None` without a primary or without data.
pub(crate) fn replica_lag(state: &State, node: &Node) -> Option<Duration> {
    let upstream = state.role.upstream().filter(|_| node.appended() > Lsn::ZERO)?;
    Some(upstream.lag(state.clock.now(), node.log_time()))
}

/// A replica's primary for ROLE and INFO. An unknown primary is `?` with port 0, as in Sentinel's replies.
pub(crate) fn shown_primary(role: &RoleMachine) -> Address {
    let known = match role.cluster() {
        Some(overview) => overview.other_primary(),
        None => role.upstream().map(|upstream| upstream.address().clone()),
    };
    known.unwrap_or_else(|| Address {
        host: "?".to_owned(),
        port: 0,
    })
}

/// Failover tools pick the highest offset, so a later epoch must compare higher regardless of the lsn.
fn offset(epoch: u64, lsn: Lsn) -> u64 {
    (epoch.min(32_767) << 48) + lsn.get().min((1 << 48) - 1)
}

/// The offset of `lsn` in INFO and ROLE.
pub(crate) fn replication_offset(node: &Node, lsn: Lsn) -> u64 {
    offset(node.epoch().number, lsn)
}

/// The end of the log, for INFO and `REPLICAOF … AT`. It has the epoch's nonce, so equal positions mean equal logs.
pub(crate) fn log_position(node: &Node) -> String {
    format!("{}/{}", node.epoch(), node.appended())
}

pub(super) fn replication(page: &mut Page, state: &State, node: &Node) {
    let machine = &state.role;
    let own_offset = replication_offset(node, node.appended());
    own_role(page, state, node);
    if node.is_replica() && page.is_info() {
        replica(page, state, own_offset);
    }
    if let Some(lag) = replica_lag(state, node) {
        page.field_as("replica_lag_ms", lag, |lag| lag.as_millis())
            .gauge("idem_replica_lag_seconds", "Age of this replica's data.");
    }
    replicas(page, machine, node);
    if !node.is_replica() && !machine.is_cluster_node() {
        let options = state.config.options();
        page.field("sync_replicas", machine.required_replicas());
        page.field("sync_replicas_stored", machine.stored_replicas());
        page.field("sync_replicas_missing", machine.missing_replicas());
        let caught_up = machine.replicas().filter(|replica| replica.is_caught_up());
        page.field("replicas_caught_up", caught_up.count());
        page.field("replicas_replaced", machine.replaced_replicas());
        page.field("awaits_first_replica", u8::from(machine.awaits_first_replica()));
        page.field("has_had_replica", u8::from(machine.has_had_replica()));
        page.field("replicaof_is_set", u8::from(options.replicaof.is_some()));
    }
    page.field("replicas_lack_space", u8::from(machine.limits_writes()));
    // A client may take a primary with this field for the one that the name stands for.
    if machine.answers_discovery() && !machine.awaits_first_replica() {
        page.field("cluster_name", state.config.options().cluster_name());
    }
    if let Ok(address) = state.config.pair_address()
        && machine.answers_discovery()
    {
        page.field("announced_address", address);
    }
    let has_login = !state.config.options().primaryauth.expose().is_empty();
    page.field("primaryauth_is_set", u8::from(has_login));
    let progress = machine.is_paused().then_some("failover-in-progress");
    page.field("master_failover_state", progress.unwrap_or("no-failover"));
    // Tools expect forty characters, so the cluster id is padded.
    let cluster_id = state.stats.identity().cluster;
    page.field("master_replid", format_args!("{cluster_id}00000000"));
    page.field("master_replid2", format_args!("{:040}", 0));
    page.field("master_repl_offset", own_offset);
    page.field("second_repl_offset", -1);
    page.field("repl_backlog_active", 0);
    if let Some(overview) = machine.cluster() {
        state.stats.write_elections(page);
        cluster_node(page, overview);
        if overview.state() == ClusterState::Forming {
            forming_node(page, state.config.options());
        }
        let clocks = machine.wrong_clocks();
        for (name, leads) in [
            ("cluster_wrong_clocks", clocks.outvoted),
            ("cluster_disputed_clocks", clocks.disputed),
        ] {
            page.lazy(name, || {
                Vec::from_iter(
                    leads
                        .iter()
                        .map(|(address, lead_ms)| format!("{address}={lead_ms}")),
                )
                .join(",")
            });
        }
    }
}

fn own_role(page: &mut Page, state: &State, node: &Node) {
    page.field("role", if node.is_replica() { "slave" } else { "master" });
    let roles = Metric::gauge("idem_role", "1 for the role of this node.").by("role");
    let role = role(state, node);
    for name in ROLES {
        page.value(name == role.name()).series(roles, name);
    }
    if role == ShownRole::Replica {
        let link = state.role.upstream().map(Upstream::state);
        page.value(link == Some(LinkState::Up)).gauge(
            "idem_replica_link_up",
            "1 while this replica follows its primary.",
        );
        page.value(state.role.upstream().is_some_and(is_ahead)).gauge(
            "idem_replica_ahead",
            "1 while this replica does not follow, because it has records that its primary lacks.",
        );
    }
}

/// Only INFO shows these fields. Clients expect `master_host` with `role:slave`.
fn replica(page: &mut Page, state: &State, offset: u64) {
    let role = &state.role;
    let primary = shown_primary(role);
    let upstream = role.upstream();
    let error = match upstream {
        _ if state.phase.is_loading() => Some("this node is loading its data"),
        None => Some("this node follows no primary"),
        Some(_) if role.is_replica_unwritable() => Some("the replica's log disk is full"),
        Some(link) if link.state() != LinkState::Up && link.error().is_empty() => {
            Some("it is still connecting")
        }
        Some(link) => (link.state() != LinkState::Up).then_some(link.error()),
    };
    let silent_seconds = upstream.map_or(-1, |link| i128::from(link.silent_for(boot_time()).as_secs()));
    let is_copying =
        state.phase == Phase::Copying || upstream.is_some_and(|link| link.state() == LinkState::Copying);
    page.field("master_host", primary.host);
    page.field("master_port", primary.port);
    page.field("master_link_status", error.map_or("up", |_| "down"));
    page.field("master_last_io_seconds_ago", error.map_or(silent_seconds, |_| -1));
    page.field("master_sync_in_progress", u8::from(is_copying));
    page.field("slave_read_repl_offset", offset);
    page.field("slave_repl_offset", offset);
    if let Some(error) = error {
        page.field("master_link_down_since_seconds", silent_seconds);
        page.field("master_link_error", error);
    }
    let is_candidate = !role.is_cluster_node()
        && !state.phase.is_loading()
        && upstream.is_some_and(|link| !link.has_diverged() && !role.is_replica_unwritable());
    page.field("slave_priority", if is_candidate { 100 } else { 0 });
    page.field("slave_read_only", 1);
    let refusal = match upstream.and_then(Upstream::refusal) {
        Some(LinkRefusal::Ahead) => "ahead",
        Some(LinkRefusal::OldEpoch) => "old_epoch",
        Some(LinkRefusal::SameId) => "same_id",
        None => "none",
    };
    page.field("master_link_refusal", refusal);
    page.field(
        "master_is_cluster",
        u8::from(upstream.is_some_and(Upstream::follows_cluster)),
    );
    page.field("replica_is_counted", u8::from(role.is_counted()));
    page.field("promotion_needs_force", u8::from(role.is_promotion_risky()));
    page.field("replica_is_ahead", u8::from(upstream.is_some_and(is_ahead)));
    page.field(
        "primary_has_other_log",
        u8::from(upstream.is_some_and(Upstream::has_other_log)),
    );
}

fn is_ahead(upstream: &Upstream) -> bool {
    upstream.is_ahead() || upstream.has_other_log()
}

fn replicas(page: &mut Page, machine: &RoleMachine, node: &Node) {
    page.field("connected_slaves", machine.replicas().count())
        .gauge("idem_replicas", "Connected replicas.");
    page.lazy("replica_copies_refused", || {
        let copies = machine.refused_copies();
        Vec::from_iter(copies.map(|(replica, copy)| format!("{replica}={copy}"))).join(",")
    });
    let lags = Metric::gauge(
        "idem_replica_lag_bytes",
        "Log that a replica has not acknowledged.",
    );
    for (index, replica) in machine.replicas().enumerate() {
        page.lazy(format_args!("slave{index}"), || {
            let Address { host, port } = &replica.address;
            let state = if replica.is_copying { "send_bulk" } else { "online" };
            let offset = replication_offset(node, replica.durable);
            let lag = boot_time().saturating_sub(replica.last_contact).as_secs();
            format!("ip={host},port={port},state={state},offset={offset},lag={lag}")
        });
        if !replica.is_copying {
            // Two links can announce one address. The series then shows the higher lag.
            let lag = node.appended().get().saturating_sub(replica.durable.get());
            page.value(lag).series(lags.by("address"), &replica.address);
        }
    }
}

fn cluster_node(page: &mut Page, overview: Overview<'_>) {
    let topology = overview.topology();
    let present = overview.state();
    let register = &topology.register;
    page.field("cluster_state", present.name());
    let states = Metric::gauge("idem_cluster_state", "1 for the state of this node.").by("state");
    for state in ClusterState::ALL {
        page.value(state == present).series(states, state.name());
    }
    // A metric that jumps from zero to the cluster's epoch would look like many elections.
    if register.epoch == 0 && !page.is_info() {
        return;
    }
    let rows = overview.rows();
    let down = rows.iter().filter(|row| row.state == NodeState::Down).count();
    page.field("cluster_node_id", overview.own_id());
    page.field("cluster_epoch", register.epoch).gauge(
        "idem_cluster_epoch",
        "The register's epoch. Each election adds 1.",
    );
    page.field("cluster_version", register.version);
    page.lazy("cluster_primary", || {
        let primary = topology.address_of(register.primary);
        primary.map(|address| address.to_string()).unwrap_or_default()
    });
    page.field("cluster_members", register.members.len())
        .gauge("idem_cluster_members", "Data nodes that replies wait for.");
    page.field("cluster_minimum", register.minimum)
        .gauge("idem_cluster_members_minimum", "Members that the primary needs.");
    page.field("cluster_voters", topology.voters.len())
        .gauge("idem_cluster_voters", "Voters, including witnesses.");
    page.field("cluster_voters_down", down)
        .gauge("idem_cluster_voters_down", "Voters that this node does not hear.");
    page.field("cluster_committed_lsn", overview.committed());
    page.field("cluster_health", overview.status().health());
    page.value(overview.status().is_healthy).gauge(
        "idem_cluster_healthy",
        "1 if this node's disk has had no fault for ten seconds.",
    );
    page.field_as("cluster_ack_delay_ms", overview.ack_delay(), |delay| {
        delay.as_millis()
    })
    .gauge(
        "idem_cluster_ack_delay_seconds",
        "On the primary: the time that the slowest member takes to acknowledge.",
    );
    page.field("cluster_waits_for_member", u8::from(overview.waits_for_member()));
    removal_reasons(page, &rows, register);
}

/// NODES lists no other node yet, so `idemctl status` finds them here.
fn forming_node(page: &mut Page, options: &Options) {
    page.lazy("cluster_listed_nodes", || {
        Vec::from_iter(options.cluster_nodes.iter().map(|node| node.client.to_string())).join(",")
    });
    page.field("cluster_auto_init", u8::from(options.auto_init));
}

fn removal_reasons(page: &mut Page, rows: &[NodeRow], register: &Register) {
    let metric = Metric::gauge(
        "idem_cluster_node_slow",
        "1 for a node that the primary finds slow, or a running node that it has removed as slow or late.",
    );
    let (mut slow, mut removed) = (Vec::new(), Vec::new());
    for row in rows {
        let is_slow = row.removal_reason == Some(RemovalReason::Slow)
            || row
                .status
                .is_some_and(|status| status.problem == Some(Problem::Slow));
        let flaps = row.removal_reason == Some(RemovalReason::Late) && row.state != NodeState::Down;
        page.value(is_slow || flaps)
            .series(metric.by("address"), &row.address);
        slow.extend(is_slow.then(|| row.address.to_string()));
        let reason = row.removal_reason.filter(|_| !register.members.contains(&row.id));
        removed.extend(reason.map(|reason| format!("{}={}", row.address, reason.name())));
    }
    page.field("cluster_slow_nodes", slow.join(","));
    page.field("cluster_former_members", removed.join(","));
    page.lazy("cluster_rejoin_waits", || {
        let waiting = rows.iter().filter(|row| !row.rejoin_wait.is_zero());
        let entries = waiting.map(|row| format!("{}={}", row.address, row.rejoin_wait.as_millis()));
        Vec::from_iter(entries).join(",")
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_later_epoch_has_the_higher_offset() {
        assert_eq!(offset(1, Lsn::new(64)), (1 << 48) + 64);
        assert!(offset(2, Lsn::ZERO) > offset(1, Lsn::MAX));
        assert_eq!(offset(u64::MAX, Lsn::MAX), (32_767 << 48) + (1 << 48) - 1);
        assert!(
            i64::try_from(offset(u64::MAX, Lsn::MAX)).is_ok(),
            "tools parse it as a signed number"
        );
    }
}
