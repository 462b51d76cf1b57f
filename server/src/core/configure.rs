//! Propagates `CONFIG SET` to the components that keep their own copy of an option.
//!
//! | option | takes effect |
//! |---|---|
//! | `maxmemory`, `-policy`, `idem-evictable` | with the next write |
//! | `proto-max-bulk-len`, `client-query-buffer-limit`, `idem-max-ttl-ms`, `key-prefixes` | with each client's next command |
//! | `client-output-buffer-limit` | immediately |
//! | `client-buffers-total` | immediately; clients over the limit are dropped |
//! | `maxclients` | for new connections |
//! | `primaryuser`, `primaryauth` | for new links; a replica without a link retries immediately |
//! | `timeout` | with the next sweep, within a second |
//! | `wal-segment-bytes` | for new spare segments; existing spares are still used |
//! | `wal-keep-bytes` | within 100 ms; old segments are deleted |
//! | `snapshot-wal-bytes`, `result-memory-bytes` | with the next core event |
//! | `log-level` | immediately |
//!
//! Nothing here can fail, because [`Configuration::set`](crate::config::Configuration::set) has validated the
//! values.

use std::time::Instant;

use idem_cluster::role::Event as RoleEvent;
use idem_engine::{EvictionPolicy, MemoryLimit, Node};
use idem_protocol::command::{self, CommandId, Route};

use super::serving::Serving;
use super::state::State;
use crate::clients::{ClientLine, client_bounds, clients_allowed};
use crate::config::{Options, warnings};
use crate::replication::Backups;

impl Serving<'_> {
    /// Puts the current options into effect, in place of `old`. The caller must wake the core loop afterwards.
    pub(crate) fn configure(&mut self, old: &Options) {
        let now = Instant::now();
        let new = self.state.config.options().clone();
        let warned = warnings(old);
        for warning in warnings(&new)
            .into_iter()
            .filter(|warning| !warned.contains(warning))
        {
            self.state
                .client_log
                .write(ClientLine::Configured, now, || tracing::warn!("{warning}"));
        }
        if new.memory_limit(0, 0) != old.memory_limit(0, 0) {
            limit_memory(self.node, self.state);
        }
        configure_node(self.node, &new);
        if new.maxclients != old.maxclients {
            clients_allowed(&new);
            self.state.permits.set_bounds(client_bounds(&new));
        }
        if new.client_buffers_total != old.client_buffers_total {
            self.state.clients.set_buffers_limit(new.client_buffers_total);
        }
        if new.wal_segment_bytes != old.wal_segment_bytes {
            self.log.set_segment_bytes(new.wal_segment_bytes);
        }
        if new.link_login() != old.link_login() {
            self.drive(RoleEvent::LoginChanged);
        }
        self.state.levels.set(new.log_level);
        if client_limits(&new) != client_limits(old) {
            self.state.clients.wake_all();
        }
    }

    /// Performs `CONFIG RESETSTAT`.
    pub(crate) fn reset_statistics(&mut self) {
        self.node.reset_counters();
        self.state.stats.reset_totals();
        self.state.acl.denials.reset_totals();
        // `idemctl status` would otherwise report a retired backup until the next restart. A running one confirms again at once.
        self.state.backups = Backups::default();
        // As in Redis, the reset is the first call of the new period.
        let spec = command::spec(CommandId::Config);
        let subcommand = spec.subcommand(b"resetstat");
        self.node
            .command_stats_mut()
            .row(Route { spec, subcommand })
            .calls = 1;
    }
}

impl State {
    /// The limit beside the present filters and free space.
    pub(super) fn memory_limit(&self, node: &Node) -> MemoryLimit {
        let filter_bytes = self.index.as_ref().map_or(0, |index| index.memory_bytes());
        let keyspace = node.keyspace();
        let free_bytes = keyspace.held_bytes().saturating_sub(keyspace.memory_bytes());
        self.config.options().memory_limit(filter_bytes, free_bytes)
    }
}

/// Gives the node its plain limits.
pub(crate) fn configure_node(node: &mut Node, options: &Options) {
    node.set_bulk_bytes_max(options.proto_max_bulk_len);
    node.limit_transactions(options.client_query_buffer_limit);
    node.set_ttl_ms_max(options.idem_max_ttl_ms);
    node.set_prefixes(options.key_prefixes.clone());
}

/// The options that connections cache.
fn client_limits(options: &Options) -> [usize; 3] {
    [
        options.proto_max_bulk_len,
        options.client_query_buffer_limit,
        options.client_output_buffer_limit,
    ]
}

/// Sets the node's memory limit. Existing data above the limit only causes a warning, so that a full server can
/// start and the operator can always lower the limit.
pub(super) fn limit_memory(node: &mut Node, state: &State) {
    let options = state.config.options();
    let (used, limit) = (node.used_bytes(), state.memory_limit(node).bytes);
    if limit != 0 && used > limit {
        tracing::warn!(
            "used memory exceeds maxmemory ({used} > {limit} bytes); with {}, the next writes {}",
            options.maxmemory_policy.name(),
            if options.maxmemory_policy == EvictionPolicy::NoEviction {
                "are refused until keys expire or are deleted"
            } else {
                "evict keys"
            }
        );
    }
    let memory_limit = state.memory_limit(node);
    node.limit_memory(memory_limit);
}
