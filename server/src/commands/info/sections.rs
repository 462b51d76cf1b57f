//! One function per INFO section.

use std::time::Duration;

use idem_cluster::role::{LinkState, NodeState, Overview};
use idem_engine::Node;
use idem_protocol::Lsn;

use super::page::Page;
use crate::acl::Reason;
use crate::commands::context::Context;
use crate::commands::replication::shown_primary;
use crate::os::clock::boot_time;
use crate::os::procfs;
use crate::stats::approximate;

/// The server name in HELLO and INFO.
pub(crate) const SERVER_NAME: &str = "idemd";

/// The Redis version that the commands follow. Clients parse it to detect features.
pub(crate) const REDIS_VERSION: &str = "7.2.0";

pub(super) fn server(page: &mut Page, context: &Context<'_>, _: &Node) {
    let stats = &context.state.stats;
    let uptime = stats.started.elapsed().as_secs();
    page.line("redis_version", REDIS_VERSION);
    page.line("server_name", SERVER_NAME);
    page.line("idemd_version", env!("CARGO_PKG_VERSION"));
    page.line("redis_mode", "standalone");
    page.line("os", procfs::operating_system());
    page.line("arch_bits", usize::BITS);
    page.line("process_id", std::process::id());
    page.line("run_id", &stats.identity.run_id);
    page.line("tcp_port", stats.identity.tcp_port);
    page.line(
        "server_time_usec",
        u128::from(context.state.clock.now().get()) * 1000,
    );
    page.line("uptime_in_seconds", uptime);
    page.line("uptime_in_days", uptime / 86_400);
    page.line(
        "executable",
        std::env::current_exe().unwrap_or_default().display(),
    );
    page.line("config_file", context.state.config.file_name());
    if let Some(seconds) = context.state.config.tls().and_then(|tls| tls.expires_at()) {
        page.line("tls_cert_expiry_time", seconds);
    }
}

pub(super) fn clients(page: &mut Page, context: &Context<'_>, _: &Node) {
    page.line("connected_clients", context.state.clients.len());
    page.line("cluster_connections", 0);
    page.line("maxclients", context.state.config.options().maxclients);
    page.line("client_buffers_bytes", context.state.clients.buffers_bytes());
    page.line("blocked_clients", context.state.clients.blocked_count());
    page.line("pubsub_clients", context.state.pubsub.client_count());
}

pub(super) fn memory(page: &mut Page, context: &Context<'_>, node: &Node) {
    let process = procfs::memory();
    page.bytes("used_memory", node.used_bytes());
    page.bytes("used_memory_rss", process.resident);
    page.bytes("used_memory_rss_peak", process.peak);
    page.bytes("used_memory_peak", node.peak_bytes());
    page.line("used_memory_dataset", node.keyspace().memory_bytes());
    page.bytes("total_system_memory", procfs::total_memory());
    let limit = node.memory_limit();
    page.bytes("maxmemory", limit.bytes);
    page.line("maxmemory_policy", limit.policy.name());
    // Free arena space between entries. New entries or defragmentation reuse it.
    let keyspace = node.keyspace();
    page.line(
        "allocator_frag_bytes",
        keyspace.held_bytes().saturating_sub(keyspace.memory_bytes()),
    );
    let ratio = match node.used_bytes() {
        0 => 1.0,
        used => approximate(process.resident) / approximate(used),
    };
    page.line("mem_fragmentation_ratio", format_args!("{ratio:.2}"));
    page.line(
        "mem_fragmentation_bytes",
        i128::from(process.resident) - i128::from(node.used_bytes()),
    );
    page.line("mem_not_counted_for_evict", node.uncounted_bytes());
    page.line("mem_clients_normal", context.state.clients.buffers_bytes());
    page.line("idem_evictable", u8::from(limit.idem_evictable));
}

pub(super) fn persistence(page: &mut Page, context: &Context<'_>, _: &Node) {
    let (stats, snapshots) = (&context.state.stats, &context.state.snapshots);
    let status = |failed| if failed { "err" } else { "ok" };
    let seconds = |time: Option<Duration>| time.map_or(-1, |time| i128::from(time.as_secs()));
    page.line("loading", u8::from(context.state.phase.is_loading()));
    page.line("async_loading", 0);
    page.line("clock_ahead_ms", context.state.clock.ahead_ms());
    page.line(
        "rdb_changes_since_last_save",
        stats.records().saturating_sub(snapshots.records_at_last()),
    );
    page.line("rdb_bgsave_in_progress", u8::from(snapshots.is_running()));
    page.line("rdb_last_save_time", snapshots.last_saved_seconds());
    page.line("rdb_last_bgsave_status", status(snapshots.last_failed()));
    page.line("rdb_last_bgsave_time_sec", seconds(snapshots.last_took()));
    page.line("rdb_current_bgsave_time_sec", seconds(snapshots.running_for()));
    page.line("rdb_saves", snapshots.count());
    page.line("aof_enabled", 1);
    page.line("aof_rewrite_in_progress", 0);
    page.line("aof_last_write_status", status(stats.log_stalled));
}

pub(super) fn stats(page: &mut Page, context: &Context<'_>, node: &Node) {
    let stats = &context.state.stats;
    let (command_rate, input_rate, output_rate) = stats.rates();
    page.line("total_connections_received", stats.accepted);
    page.line("total_commands_processed", node.counters().commands);
    page.line("instantaneous_ops_per_sec", command_rate.round());
    page.line("total_net_input_bytes", stats.traffic.input.get());
    page.line("total_net_output_bytes", stats.traffic.output.get());
    page.line(
        "instantaneous_input_kbps",
        format_args!("{:.2}", input_rate / 1024.0),
    );
    page.line(
        "instantaneous_output_kbps",
        format_args!("{:.2}", output_rate / 1024.0),
    );
    page.line("rejected_connections", stats.rejected);
    page.line("sync_full", stats.sync_full);
    page.line("sync_partial_ok", stats.sync_partial_ok);
    page.line("sync_partial_err", stats.sync_partial_err);
    page.line("expired_keys", node.counters().expired_keys);
    page.line("evicted_keys", node.counters().evicted_keys);
    page.line("keyspace_hits", node.counters().keyspace_hits);
    page.line("keyspace_misses", node.counters().keyspace_misses);
    page.line("pubsub_channels", context.state.pubsub.channel_count());
    page.line("pubsub_patterns", context.state.pubsub.pattern_count());
    page.line("total_error_replies", node.counters().errors.total());
    page.line(
        "client_query_buffer_limit_disconnections",
        stats.query_limit_drops,
    );
    page.line(
        "client_output_buffer_limit_disconnections",
        stats.output_limit_drops,
    );
    let denials = &context.state.acl.denials;
    page.line("acl_access_denied_auth", denials.total(Reason::Auth));
    page.line("acl_access_denied_cmd", denials.total(Reason::Command));
    page.line("acl_access_denied_key", denials.total(Reason::Key));
    page.line("acl_access_denied_channel", denials.total(Reason::Channel));
}

/// Failover tools pick the highest offset, so a later epoch must compare higher regardless of the lsn.
fn offset(epoch: u64, lsn: Lsn) -> u64 {
    (epoch.min(32_767) << 48) + lsn.get().min((1 << 48) - 1)
}

/// The offset of `lsn` in INFO and ROLE.
pub(crate) fn replication_offset(node: &Node, lsn: Lsn) -> u64 {
    offset(node.epoch().number, lsn)
}

/// Sentinel 7.0 crashes on `role:slave` without `master_host`.
fn replica(page: &mut Page, context: &Context<'_>, offset: u64) {
    let role = &context.state.role;
    let (primary, upstream) = (shown_primary(role), role.upstream());
    let error = match upstream {
        _ if context.state.phase.is_loading() => Some("this node is loading its data"),
        None => Some("this node follows no primary"),
        Some(_) if role.is_replica_disk_full() => Some("the replica's log disk is full"),
        Some(link) => (link.state() != LinkState::Up).then_some(link.error()),
    };
    let silent_seconds = upstream.map_or(-1, |link| i128::from(link.silent_for(boot_time()).as_secs()));
    let is_copying = upstream.is_some_and(|link| link.state() == LinkState::Copying);
    page.line("role", "slave");
    page.line("master_host", primary.host);
    page.line("master_port", primary.port);
    page.line("master_link_status", error.map_or("up", |_| "down"));
    page.line("master_last_io_seconds_ago", error.map_or(silent_seconds, |_| -1));
    page.line("master_sync_in_progress", u8::from(is_copying));
    page.line("slave_read_repl_offset", offset);
    page.line("slave_repl_offset", offset);
    if let Some(error) = error {
        page.line("master_link_down_since_seconds", silent_seconds);
        page.line("master_link_error", error);
    }
    let is_candidate = !role.is_cluster_node()
        && !context.state.phase.is_loading()
        && upstream.is_some_and(|link| !link.has_diverged() && !role.is_replica_disk_full());
    let priority = context.state.config.options().replica_priority;
    page.line("slave_priority", if is_candidate { priority } else { 0 });
    page.line("slave_read_only", 1);
    page.line("replica_announced", 1);
}

fn cluster_node(page: &mut Page, overview: Overview<'_>) {
    let (topology, register) = (overview.topology(), &overview.topology().register);
    let primary = topology
        .address_of(register.primary)
        .map(|address| address.to_string());
    page.line("cluster_state", overview.state().name());
    page.line("cluster_node_id", overview.own_id());
    page.line("cluster_epoch", register.epoch);
    page.line("cluster_version", register.version);
    page.line("cluster_primary", primary.unwrap_or_default());
    page.line("cluster_members", register.members.len());
    page.line("cluster_minimum", register.minimum);
    page.line("cluster_voters", topology.voters.len());
    page.line(
        "cluster_voters_down",
        overview
            .rows()
            .iter()
            .filter(|row| row.state == NodeState::Down)
            .count(),
    );
    page.line("cluster_committed_lsn", overview.committed());
}

pub(super) fn replication(page: &mut Page, context: &Context<'_>, node: &Node) {
    let (role, own_offset) = (&context.state.role, replication_offset(node, node.appended()));
    if node.is_replica() {
        replica(page, context, own_offset);
    } else {
        page.line("role", "master");
    }
    page.line("connected_slaves", role.replicas().count());
    for (index, replica) in role.replicas().enumerate() {
        let (ip, port) = (&replica.address.host, replica.address.port);
        let state = if replica.is_copying { "send_bulk" } else { "online" };
        let (offset, lag) = (
            replication_offset(node, replica.durable),
            boot_time().saturating_sub(replica.last_contact).as_secs(),
        );
        page.line(
            format_args!("slave{index}"),
            format_args!("ip={ip},port={port},state={state},offset={offset},lag={lag}"),
        );
    }
    page.line(
        "master_failover_state",
        if role.is_paused() {
            "failover-in-progress"
        } else {
            "no-failover"
        },
    );
    // Tools expect forty characters, so the cluster id is padded.
    page.line(
        "master_replid",
        format_args!("{}00000000", context.state.stats.identity.cluster),
    );
    page.line("master_replid2", format_args!("{:040}", 0));
    page.line("master_repl_offset", own_offset);
    page.line("second_repl_offset", -1);
    page.line("repl_backlog_active", 0);
    if let Ok(overview) = context.cluster() {
        cluster_node(page, overview);
    }
}

pub(super) fn cpu(page: &mut Page, _: &Context<'_>, _: &Node) {
    let (user, system) = procfs::cpu_seconds();
    page.line("used_cpu_sys", format_args!("{system:.6}"));
    page.line("used_cpu_user", format_args!("{user:.6}"));
}

pub(super) fn commandstats(page: &mut Page, _: &Context<'_>, node: &Node) {
    for (name, row) in node.command_stats().iter() {
        let usec = row.nanos.div_ceil(1000);
        let per_call = approximate(usec) / approximate(row.calls.max(1));
        page.line(
            format_args!("cmdstat_{name}"),
            format_args!(
                "calls={},usec={usec},usec_per_call={per_call:.2},rejected_calls={},failed_calls={}",
                row.calls, row.rejected_calls, row.failed_calls
            ),
        );
    }
}

/// Error counts by code. Their sum is `total_error_replies`.
pub(super) fn errorstats(page: &mut Page, _: &Context<'_>, node: &Node) {
    for (code, count) in node.counters().errors.iter() {
        page.line(format_args!("errorstat_{code}"), format_args!("count={count}"));
    }
}

pub(super) fn cluster(page: &mut Page, _: &Context<'_>, _: &Node) {
    page.line("cluster_enabled", 0);
}

pub(super) fn keyspace(page: &mut Page, context: &Context<'_>, node: &Node) {
    let keyspace = node.keyspace();
    for db in (0..=u8::MAX).filter(|db| keyspace.len(*db) > 0) {
        let (keys, expires) = (keyspace.len(db), keyspace.expires(db));
        let ttl_ms = keyspace.ttl_ms_avg(db, context.state.clock.now());
        page.line(
            format_args!("db{db}"),
            format_args!("keys={keys},expires={expires},avg_ttl={ttl_ms}"),
        );
    }
}

pub(super) fn idempotency(page: &mut Page, _: &Context<'_>, node: &Node) {
    let counters = node.counters();
    page.line("idem_acquired", counters.idem_acquired);
    page.line("idem_pending", counters.idem_pending);
    page.line("idem_conflict", counters.idem_conflict);
    page.line("idem_replayed", counters.idem_replayed);
    page.line("idem_completed", counters.idem_completed);
    page.line("idem_aborted", counters.idem_aborted);
    page.line("idem_abandoned", counters.idem_abandoned);
    page.line("idem_refused_complete", counters.idem_refused_complete);
    page.line("idem_records", node.keyspace().idem_records());
    page.line("idem_pending_records", node.keyspace().idem_pending_records());
}

pub(super) fn wal(page: &mut Page, context: &Context<'_>, node: &Node) {
    let stats = &context.state.stats;
    page.line("wal_lsn", node.appended());
    page.line("wal_written_lsn", node.written());
    page.line("wal_synced_lsn", node.synced());
    page.line("wal_epoch", node.epoch().number);
    page.line("wal_time_ms", node.log_time());
    page.line("wal_segments", stats.log_segments);
    page.line("wal_bytes", stats.log_bytes);
    page.line("wal_syncs", stats.syncs);
    page.line(
        "wal_group_size_avg",
        format_args!("{:.2}", stats.group_size_avg()),
    );
    page.line("wal_sync_usec_p50", stats.sync_usec.value_at_quantile(0.5));
    page.line("wal_sync_usec_p99", stats.sync_usec.value_at_quantile(0.99));
    page.line("wal_sync_usec_max", stats.sync_usec.max());
    page.line(
        "wal_last_snapshot_lsn",
        context.state.snapshots.last_start().unwrap_or(Lsn::ZERO),
    );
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
