//! The metrics of a running server. This code runs on the command thread, so it visits no key, client or file.
//!
//! The client libraries use the names `idem_outcomes_total`, `idem_settled_total`, `idem_unsettled_*` and `idem_http_*`.

use std::collections::BTreeMap;

use idem_cluster::role::{ClusterState, LinkState, NodeState};
use idem_engine::counters::ERROR_CODES;

use super::page::Page;
use super::readiness::{ROLES, replica_lag, role};
use crate::acl::Reason;
use crate::core::Core;

pub(super) fn collect(core: &Core) -> Page {
    let mut page = Page::default();
    for section in [
        idempotency,
        clients,
        access,
        memory,
        log,
        snapshots,
        replication,
        cluster,
    ] {
        section(&mut page, core);
    }
    page
}

fn idempotency(page: &mut Page, core: &Core) {
    let (counters, keyspace) = (core.node.counters(), core.node.keyspace());
    let begins = [
        ("acquired", counters.idem_acquired),
        ("replayed", counters.idem_replayed),
        ("pending", counters.idem_pending),
        ("conflict", counters.idem_conflict),
        ("abandoned", counters.idem_abandoned),
    ];
    let completes = [
        ("stored", counters.idem_completed),
        ("refused", counters.idem_refused_complete),
    ];
    page.counter("idem_begins_total", "Replies to BEGIN.")
        .set_by("outcome", begins);
    page.counter("idem_completes_total", "Results that COMPLETE stored or refused.")
        .set_by("outcome", completes);
    page.counter("idem_aborts_total", "Records that ABORT removed.")
        .set(counters.idem_aborted);
    page.gauge("idem_records", "IDEM records in memory.")
        .set(keyspace.idem_records());
    page.gauge(
        "idem_pending_records",
        "Operations that are begun and not completed.",
    )
    .set(keyspace.idem_pending_records());
}

fn clients(page: &mut Page, core: &Core) {
    let (counters, stats) = (core.node.counters(), &core.state.stats);
    // Zeros are included, because `increase` misses the first value of a new series.
    let mut errors = BTreeMap::from(ERROR_CODES.map(|code| (code, 0)));
    errors.extend(counters.errors.iter());
    let drops = [
        ("query", stats.query_limit_drops),
        ("output", stats.output_limit_drops),
    ];
    let traffic = [
        ("in", stats.traffic.input.get()),
        ("out", stats.traffic.output.get()),
    ];
    page.counter("idem_commands_total", "Commands, including rejected ones.")
        .set(counters.commands);
    page.counter("idem_error_replies_total", "Error replies.")
        .set_by("code", errors);
    page.gauge("idem_clients", "Connected clients.")
        .set(core.state.clients.len());
    page.gauge("idem_clients_limit", "The option maxclients.")
        .set(core.state.config.options().maxclients);
    page.gauge(
        "idem_clients_blocked",
        "Clients that wait for space, a pause or replicas.",
    )
    .set(core.state.clients.blocked_count());
    page.gauge("idem_client_buffers_bytes", "Memory of all client buffers.")
        .set(core.state.clients.buffers_bytes());
    page.counter("idem_connections_accepted_total", "Accepted connections.")
        .set(stats.accepted);
    page.counter("idem_connections_rejected_total", "Connections above maxclients.")
        .set(stats.rejected);
    page.counter(
        "idem_connections_dropped_total",
        "Connections above a buffer limit.",
    )
    .set_by("buffer", drops);
    page.counter("idem_network_bytes_total", "Traffic of clients.")
        .set_by("direction", traffic);
}

fn access(page: &mut Page, core: &Core) {
    let denials = [Reason::Auth, Reason::Command, Reason::Key, Reason::Channel]
        .map(|reason| (reason.name(), core.state.acl.denials.total(reason)));
    page.counter("idem_acl_denials_total", "Failed logins and denied commands.")
        .set_by("reason", denials);
}

fn memory(page: &mut Page, core: &Core) {
    let node = &core.node;
    page.gauge("idem_memory_used_bytes", "Memory that counts against maxmemory.")
        .set(node.used_bytes());
    page.gauge(
        "idem_memory_limit_bytes",
        "The option maxmemory; 0 means no limit.",
    )
    .set(node.memory_limit().bytes);
    page.gauge("idem_keys", "Keys in all databases.")
        .set((0..=u8::MAX).map(|db| node.keyspace().len(db)).sum::<u64>());
    page.counter("idem_expired_keys_total", "Expired keys removed from memory.")
        .set(node.counters().expired_keys);
    page.counter("idem_evicted_keys_total", "Keys evicted at maxmemory.")
        .set(node.counters().evicted_keys);
    page.gauge(
        "idem_clock_ahead_seconds",
        "The server's lead over the wall clock.",
    )
    .set(std::time::Duration::from_millis(core.state.clock.ahead_ms()));
}

fn log(page: &mut Page, core: &Core) {
    let (node, stats) = (&core.node, &core.state.stats);
    page.gauge("idem_wal_lsn", "The end of the log.")
        .set(node.appended().get());
    page.gauge("idem_wal_synced_lsn", "The end of the synced log.")
        .set(node.synced().get());
    page.gauge("idem_wal_epoch", "The epoch of the last EpochStart.")
        .set(node.epoch().number);
    page.gauge("idem_wal_segments", "Segment files.")
        .set(stats.log_segments);
    page.gauge("idem_wal_size_bytes", "Size of the segments and spares.")
        .set(stats.log_bytes);
    page.gauge("idem_wal_disk_full", "1 while a log write or allocation fails.")
        .set(stats.log_stalled);
    page.gauge(
        "idem_wal_write_wait_seconds",
        "Age of the unfinished log write, or 0.",
    )
    .set(core.write_wait());
}

fn snapshots(page: &mut Page, core: &Core) {
    let snapshots = &core.state.snapshots;
    let start = snapshots.last_start().unwrap_or_default();
    page.counter("idem_snapshots_total", "Snapshots written.")
        .set(snapshots.count());
    page.gauge("idem_snapshot_running", "1 while a snapshot is being written.")
        .set(snapshots.is_running());
    page.gauge("idem_snapshot_failed", "1 if the last snapshot failed.")
        .set(snapshots.last_failed());
    page.gauge("idem_snapshot_duration_seconds", "Duration of the last snapshot.")
        .set(snapshots.last_took().unwrap_or_default());
    page.gauge("idem_snapshot_replay_bytes", "Log after the newest snapshot.")
        .set(core.node.appended().get().saturating_sub(start.get()));
}

fn replication(page: &mut Page, core: &Core) {
    let (machine, end) = (&core.state.role, core.node.appended().get());
    // Two links can announce one address, and Prometheus rejects duplicate series.
    let mut lags = BTreeMap::new();
    for replica in machine.replicas().filter(|replica| !replica.is_copying) {
        let lag = lags.entry(replica.address.to_string()).or_insert(0);
        *lag = end.saturating_sub(replica.durable.get()).max(*lag);
    }
    page.gauge("idem_role", "1 for the role of this node.")
        .set_by("role", ROLES.map(|name| (name, name == role(core))));
    page.gauge("idem_replicas", "Connected replicas.")
        .set(machine.replicas().count());
    page.gauge(
        "idem_replica_lag_bytes",
        "Log that a replica has not acknowledged.",
    )
    .set_by("address", lags);
    page.counter("idem_replica_copies_total", "Full copies that replicas began.")
        .set(core.state.stats.sync_full);
    if role(core) == "replica" {
        page.gauge(
            "idem_replica_link_up",
            "1 while this replica follows its primary.",
        )
        .set(
            machine
                .upstream()
                .is_some_and(|link| link.state() == LinkState::Up),
        );
    }
    if let Some(lag) = replica_lag(core) {
        page.gauge("idem_replica_lag_seconds", "Age of this replica's data.")
            .set(lag);
    }
}

fn cluster(page: &mut Page, core: &Core) {
    let Some(overview) = core.state.role.cluster() else {
        return;
    };
    let register = &overview.topology().register;
    let present = overview.state();
    page.gauge("idem_cluster_state", "1 for the state of this node.")
        .set_by(
            "state",
            ClusterState::ALL.map(|state| (state.name(), state == present)),
        );
    page.counter("idem_cluster_elections_won_total", "Epochs that this node began.")
        .set(core.state.stats.elections_won);
    // A jump from zero to the cluster's epoch would look like many elections.
    if register.epoch == 0 {
        return;
    }
    page.gauge(
        "idem_cluster_epoch",
        "The register's epoch. Each election adds 1.",
    )
    .set(register.epoch);
    page.gauge("idem_cluster_members", "Data nodes that replies wait for.")
        .set(register.members.len());
    page.gauge("idem_cluster_members_minimum", "Members that the primary needs.")
        .set(register.minimum);
    page.gauge("idem_cluster_voters", "Voters, including witnesses.")
        .set(overview.topology().voters.len());
    page.gauge("idem_cluster_voters_down", "Voters that this node does not hear.")
        .set(
            overview
                .rows()
                .iter()
                .filter(|row| row.state == NodeState::Down)
                .count(),
        );
}
