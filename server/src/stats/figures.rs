//! The figures of [`Stats`]. Each method writes fields that are adjacent in INFO.

use super::{Metric, Page, Stats, approximate};

impl Stats {
    /// Connections, traffic and resyncs. INFO shows the engine's count of `commands` among them.
    pub(crate) fn write_totals(&self, page: &mut Page, commands: u64) {
        let traffic = Metric::counter("idem_network_bytes_total", "Traffic of clients.").by("direction");
        page.field("total_connections_received", self.totals.accepted)
            .counter("idem_connections_accepted_total", "Accepted connections.");
        page.field("total_commands_processed", commands)
            .counter("idem_commands_total", "Commands, including rejected ones.");
        page.field("instantaneous_ops_per_sec", self.command_rate().round());
        page.field("total_net_input_bytes", self.totals.input_bytes)
            .series(traffic, "in");
        page.field("total_net_output_bytes", self.totals.output_bytes)
            .series(traffic, "out");
        page.field("rejected_connections", self.totals.rejected)
            .counter("idem_connections_rejected_total", "Connections above maxclients.");
        page.field("sync_full", self.totals.sync_full)
            .counter("idem_replica_copies_total", "Full copies that replicas began.");
        page.field("sync_partial_ok", self.totals.sync_partial_ok);
        page.field("sync_partial_err", self.totals.sync_partial_err);
    }

    pub(crate) fn write_drops(&self, page: &mut Page) {
        let drops = Metric::counter(
            "idem_connections_dropped_total",
            "Connections above a buffer limit.",
        );
        let (query, output) = (self.totals.query_limit_drops, self.totals.output_limit_drops);
        page.field("client_query_buffer_limit_disconnections", query)
            .series(drops.by("buffer"), "query");
        page.field("client_output_buffer_limit_disconnections", output)
            .series(drops.by("buffer"), "output");
    }

    pub(crate) fn write_elections(&self, page: &mut Page) {
        page.value(self.elections_won)
            .counter("idem_cluster_elections_won_total", "Epochs that this node began.");
    }

    pub(crate) fn write_log(&self, page: &mut Page) {
        let group_size = approximate(self.totals.group_records) / approximate(self.totals.groups.max(1));
        page.field("wal_segments", self.log_segments)
            .gauge("idem_wal_segments", "Segment files.");
        page.field("wal_bytes", self.log_bytes)
            .gauge("idem_wal_size_bytes", "Size of the segments and spares.");
        page.field("wal_syncs", self.totals.syncs);
        page.field("wal_group_size_avg", format_args!("{group_size:.2}"));
        page.lazy("wal_sync_usec_p50", || self.sync_usec.value_at_quantile(0.5));
        page.lazy("wal_sync_usec_p99", || self.sync_usec.value_at_quantile(0.99));
        page.field("wal_sync_usec_max", self.sync_usec.max());
        page.field("wal_sync_usec_total", self.totals.sync_usec_total);
        page.field_as("wal_write_wait_ms", self.write_wait, |age| age.as_millis())
            .gauge(
                "idem_wal_write_wait_seconds",
                "Age of the unfinished log write, or 0.",
            );
        page.lazy("wal_space_wait_ms", || {
            self.space_wait_since
                .map_or(0, |since| since.elapsed().as_millis())
        });
    }
}
