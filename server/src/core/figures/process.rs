//! Figures about the process, its clients and their commands.

use idem_engine::Node;
use idem_engine::counters::ERROR_CODES;

use crate::acl::Reason;
use crate::core::State;
use crate::os::procfs;
use crate::stats::{Metric, Page, approximate};

/// The server name in HELLO and INFO.
pub(crate) const SERVER_NAME: &str = "idemd";

/// The Redis version that the commands follow. Clients parse it to detect features.
pub(crate) const REDIS_VERSION: &str = "7.2.0";

pub(super) fn server(page: &mut Page, state: &State, _: &Node) {
    if !page.is_info() {
        return;
    }
    let identity = state.stats.identity();
    let uptime = state.stats.uptime().as_secs();
    page.field("redis_version", REDIS_VERSION);
    page.field("server_name", SERVER_NAME);
    page.field("idemd_version", env!("CARGO_PKG_VERSION"));
    page.field("redis_mode", state.config.options().redis_mode());
    page.field("os", procfs::operating_system());
    page.field("arch_bits", usize::BITS);
    page.field("process_id", std::process::id());
    page.field("run_id", &identity.run_id);
    if let Some(id) = state.deployment() {
        page.field("deployment_id", id);
    }
    page.field("tcp_port", identity.tcp_port);
    page.field("server_time_usec", u128::from(state.clock.now().get()) * 1000);
    page.field("uptime_in_seconds", uptime);
    page.field("uptime_in_days", uptime / 86_400);
    page.field(
        "executable",
        std::env::current_exe().unwrap_or_default().display(),
    );
    page.field("config_file", state.config.file_name());
    if let Some(seconds) = state.config.tls().and_then(|tls| tls.expires_at()) {
        page.field("tls_cert_expiry_time", seconds);
    }
}

pub(super) fn clients(page: &mut Page, state: &State, _: &Node) {
    let clients = &state.clients;
    let options = state.config.options();
    page.field("connected_clients", clients.len())
        .gauge("idem_clients", "Connected clients.");
    page.field("cluster_connections", 0);
    page.field("maxclients", options.maxclients)
        .gauge("idem_clients_limit", "The option maxclients.");
    page.field("client_buffers_bytes", clients.buffers_bytes())
        .gauge("idem_client_buffers_bytes", "Memory of all client buffers.");
    page.field("blocked_clients", clients.blocked_count()).gauge(
        "idem_clients_blocked",
        "Clients that wait for space, a pause or replicas.",
    );
    let subscribers = clients.active(None).filter(|client| client.is_subscribed());
    page.field("pubsub_clients", subscribers.count());
    let left_ms = state.pause.left_ms(state.clock.now());
    page.field("paused_actions", if left_ms > 0 { "write" } else { "none" });
    page.field("paused_timeout_milliseconds", left_ms);
}

pub(super) fn stats(page: &mut Page, state: &State, node: &Node) {
    let counters = node.counters();
    state.stats.write_totals(page, counters.commands);
    page.field("expired_keys", counters.expired_keys)
        .counter("idem_expired_keys_total", "Expired keys removed from memory.");
    page.field("evicted_keys", counters.evicted_keys)
        .counter("idem_evicted_keys_total", "Keys evicted at maxmemory.");
    page.field("keyspace_hits", counters.keyspace_hits);
    page.field("keyspace_misses", counters.keyspace_misses);
    page.field("total_error_replies", counters.errors.total());
    state.stats.write_drops(page);
    page.field("stderr_dropped_lines", idem_stderr::dropped_lines())
        .counter(idem_stderr::DROPPED_METRIC, idem_stderr::DROPPED_HELP);
    let denials = Metric::counter("idem_acl_denials_total", "Failed logins and denied commands.");
    for (name, reason) in [
        ("acl_access_denied_auth", Reason::Auth),
        ("acl_access_denied_cmd", Reason::Command),
        ("acl_access_denied_key", Reason::Key),
        ("acl_access_denied_channel", Reason::Channel),
    ] {
        page.field(name, state.acl.denials.total(reason))
            .series(denials.by("reason"), reason.name());
    }
}

pub(super) fn cpu(page: &mut Page, _: &State, _: &Node) {
    if !page.is_info() {
        return;
    }
    let (user, system) = procfs::cpu_seconds();
    page.field("used_cpu_sys", format_args!("{system:.6}"));
    page.field("used_cpu_user", format_args!("{user:.6}"));
}

pub(super) fn commandstats(page: &mut Page, _: &State, node: &Node) {
    if !page.is_info() {
        return;
    }
    for (name, row) in node.command_stats().iter() {
        let usec = row.nanos.div_ceil(1000);
        let per_call = approximate(usec) / approximate(row.calls.max(1));
        page.field(
            format_args!("cmdstat_{name}"),
            format_args!(
                "calls={},usec={usec},usec_per_call={per_call:.2},rejected_calls={},failed_calls={}",
                row.calls, row.rejected_calls, row.failed_calls
            ),
        );
    }
}

/// Error counts by code. Their sum is `total_error_replies`.
pub(super) fn errorstats(page: &mut Page, _: &State, node: &Node) {
    let errors = Metric::counter("idem_error_replies_total", "Error replies.").by("code");
    // Each series starts at zero, because `increase` misses the first value of a new series.
    for (_, code) in ERROR_CODES {
        page.value(0.0).series(errors, code);
    }
    let show = |count| format!("count={count}");
    for (code, count) in node.counters().errors.iter() {
        page.field_as(format_args!("errorstat_{code}"), count, show)
            .series(errors, code);
    }
}
