//! Figures about the data: its memory, its snapshots and its log.

use std::cell::LazyCell;
use std::time::Duration;

use idem_engine::Node;
use idem_engine::counters::IdemMetric;
use idem_protocol::UnixMs;
use idem_wal::storage::Dir;

use super::sliding;
use crate::core::State;
use crate::os::{disk, procfs};
use crate::stats::{Metric, Page, approximate};

pub(super) fn memory(page: &mut Page, state: &State, node: &Node) {
    let used = node.used_bytes();
    let limit = node.memory_limit();
    let keyspace = node.keyspace();
    let process = LazyCell::new(procfs::memory);
    page.bytes("used_memory", used)
        .gauge("idem_memory_used_bytes", "Memory that counts against maxmemory.");
    if page.is_info() {
        page.bytes("used_memory_rss", process.resident);
        page.bytes("used_memory_rss_peak", process.peak);
        page.bytes("used_memory_peak", node.peak_bytes());
        page.field("used_memory_dataset", keyspace.memory_bytes());
    }
    page.bytes("total_system_memory", procfs::total_memory()).gauge(
        "idem_system_memory_bytes",
        "Memory of the machine. A container can have less.",
    );
    page.bytes("maxmemory", limit.bytes).gauge(
        "idem_memory_limit_bytes",
        "The effective maxmemory; 0 means no limit.",
    );
    page.field("maxmemory_policy", limit.policy.name());
    if keyspace.is_at_capacity() {
        page.field("memory_at_capacity", 1);
    }
    // Free arena space between entries. New entries or defragmentation reuse it.
    let free_bytes = || keyspace.held_bytes().saturating_sub(keyspace.memory_bytes());
    page.lazy("allocator_frag_bytes", free_bytes);
    page.lazy("mem_fragmentation_ratio", || match used {
        0 => "1.00".to_owned(),
        _ => format!("{:.2}", approximate(process.resident) / approximate(used)),
    });
    let overhead = || i128::from(process.resident) - i128::from(used);
    page.lazy("mem_fragmentation_bytes", overhead);
    page.lazy("mem_not_counted_for_evict", || node.uncounted_bytes());
    page.field("mem_clients_normal", state.clients.buffers_bytes());
    page.field("idem_evictable", u8::from(limit.idem_evictable));
}

pub(super) fn persistence(page: &mut Page, state: &State, _: &Node) {
    let stats = &state.stats;
    let snapshots = &state.snapshots;
    let status = |failed| if failed { "err" } else { "ok" };
    let seconds = |time: Option<Duration>| time.map_or(-1, |time| i128::from(time.as_secs()));
    let ahead = Duration::from_millis(state.clock.ahead_ms());
    let took = snapshots.last_took;
    let changes = stats.records().saturating_sub(snapshots.records_at_last);
    page.field("loading", u8::from(state.phase.is_loading()));
    page.field("async_loading", 0);
    page.field_as("clock_ahead_ms", ahead, |ahead| ahead.as_millis())
        .gauge(
            "idem_clock_ahead_seconds",
            "The server's lead over the wall clock.",
        );
    page.field("clock_offset_ms", state.clock.offset_ms());
    let (newest, oldest) = (state.backups.ages().min(), state.backups.ages().max());
    page.field("backups", state.backups.ages().count());
    page.field(
        "backup_age_ms",
        oldest.map_or(-1, |age| age.as_millis().cast_signed()),
    );
    page.value(newest.map_or(f64::INFINITY, |age| age.as_secs_f64()))
        .gauge(
            "idem_backup_age_seconds",
            "Age of the newest state that walctl fetch has confirmed to this node, or +Inf.",
        );
    page.field("rdb_changes_since_last_save", changes);
    page.field_as("rdb_bgsave_in_progress", snapshots.is_running(), u8::from)
        .gauge("idem_snapshot_running", "1 while a snapshot is being written.");
    page.field("rdb_last_save_time", snapshots.last_saved_seconds());
    page.field_as("rdb_last_bgsave_status", snapshots.last_failed, status)
        .gauge("idem_snapshot_failed", "1 if the last snapshot failed.");
    page.field("rdb_last_bgsave_time_sec", seconds(took));
    page.value(took.unwrap_or_default())
        .gauge("idem_snapshot_duration_seconds", "Duration of the last snapshot.");
    page.field("rdb_current_bgsave_time_sec", seconds(snapshots.running_for()));
    page.field("rdb_saves", snapshots.count)
        .counter("idem_snapshots_total", "Snapshots written.");
    page.field("aof_enabled", 1);
    page.field("aof_rewrite_in_progress", 0);
    page.field_as("aof_last_write_status", stats.has_disk_error(), status)
        .gauge("idem_wal_disk_full", "1 while a log write or allocation fails.");
    state.scrubber.write(page, state.store.damaged_files());
}

pub(super) fn keyspace(page: &mut Page, state: &State, node: &Node) {
    let keyspace = node.keyspace();
    let mut total = 0;
    for db in (0..=u8::MAX).filter(|db| keyspace.owned_len(*db) > 0) {
        let keys = keyspace.owned_len(db);
        total += keys;
        page.lazy(format_args!("db{db}"), || {
            let expires = keyspace.expires(db).min(keys);
            let ttl_ms = keyspace.ttl_ms_avg(db, state.clock.now());
            format!("keys={keys},expires={expires},avg_ttl={ttl_ms}")
        });
    }
    page.value(total).gauge("idem_keys", "Keys in all databases.");
}

pub(super) fn idempotency(page: &mut Page, state: &State, node: &Node) {
    let counters = node.counters();
    let keyspace = node.keyspace();
    let begins = Metric::counter("idem_begins_total", "Replies to BEGIN.").by("outcome");
    let completes =
        Metric::counter("idem_completes_total", "Results that COMPLETE stored or refused.").by("outcome");
    page.field("idem_acquired", counters.idem(IdemMetric::Acquired))
        .series(begins, "acquired");
    page.field("idem_pending", counters.idem(IdemMetric::Pending))
        .series(begins, "pending");
    page.field("idem_conflict", counters.idem(IdemMetric::Conflict))
        .series(begins, "conflict");
    page.field("idem_replayed", counters.idem(IdemMetric::Replayed))
        .series(begins, "replayed");
    page.field("idem_completed", counters.idem(IdemMetric::Completed))
        .series(completes, "stored");
    page.field("idem_aborted", counters.idem(IdemMetric::Aborted))
        .counter("idem_aborts_total", "Operations that their owner has aborted.");
    page.field("idem_abandoned", counters.idem(IdemMetric::Abandoned))
        .series(begins, "abandoned");
    page.field("idem_in_doubt", counters.idem(IdemMetric::InDoubt))
        .counter(
            "idem_begins_in_doubt_total",
            "BEGINs of a late operation whose earlier record may be lost.",
        );
    page.field(
        "idem_refused_complete",
        counters.idem(IdemMetric::RefusedComplete),
    )
    .series(completes, "refused");
    let extends = Metric::counter("idem_extends_total", "Replies to EXTEND.").by("outcome");
    page.field("idem_extended", counters.idem(IdemMetric::Extended))
        .series(extends, "extended");
    page.field("idem_refused_extend", counters.idem(IdemMetric::RefusedExtend))
        .series(extends, "refused");
    page.field("idem_records", keyspace.idem_records())
        .gauge("idem_records", "IDEM records, in memory or in result files.");
    page.field("idem_pending_records", keyspace.idem_pending_records())
        .gauge(
            "idem_pending_records",
            "Operations that are begun and not completed.",
        );
    page.field("idem_released_records", keyspace.idem_released_records())
        .gauge(
            "idem_released_records",
            "Aborted operations that wait for their next attempt.",
        );
    let abandoned = node.abandoned();
    page.field("idem_abandoned_records", abandoned.count).gauge(
        "idem_abandoned_records",
        "Pending operations whose hold has ended.",
    );
    page.field("idem_forgotten_records", abandoned.forgotten).gauge(
        "idem_forgotten_records",
        "Operations that are abandoned because their record may be lost.",
    );
    page.field(
        "idem_abandoned_nearest_deadline_ms",
        abandoned.nearest_deadline_ms.unwrap_or(0),
    );
    if let Some(deadline_ms) = abandoned.nearest_deadline_ms {
        // The time left does not depend on the reader's clock.
        let left = Duration::from_millis(deadline_ms.saturating_sub(state.clock.now().get()));
        page.value(left).gauge(
            "idem_abandoned_time_left_seconds",
            "Time until the first abandoned operation without KEEP expires.",
        );
    }
    page.field("idem_destroyed_records", counters.idem_destroyed)
        .counter(
            "idem_destroyed_records_total",
            "Operations that an ordinary command has destroyed.",
        );
    page.field(
        "idem_last_destruction_ms",
        node.destroyed().last_time().map_or(0, UnixMs::get),
    );
    page.field(
        "idem_logged_deletion_ms",
        keyspace.last_deletion().map_or(0, UnixMs::get),
    );
    page.field("idem_last_merge_ms", node.last_merge().map_or(0, UnixMs::get));
    page.field("idem_expired_pending_records", counters.idem_expired_pending)
        .counter(
            "idem_expired_pending_records_total",
            "Pending operations that have expired and can run again.",
        );
    sliding::write(page, node);
    let horizon = keyspace.horizon();
    page.field("idem_horizon_ms", horizon.map_or(0, |horizon| horizon.time.get()));
    page.field(
        "idem_horizon_cause",
        horizon.map_or("none", |horizon| horizon.cause.word()),
    );
    let survived = horizon.and_then(|horizon| horizon.survived);
    page.field(
        "idem_horizon_survived_ms",
        survived.map_or(-1, |time| time.get().cast_signed()),
    );
    if let Some(horizon) = horizon {
        let age = Duration::from_millis(state.clock.now().get().saturating_sub(horizon.time.get()));
        let metric = Metric::gauge(
            "idem_horizon_age_seconds",
            "Time since the horizon, before which the log may be incomplete.",
        );
        page.value(age).series(metric.by("cause"), horizon.cause.word());
    }
    page.value(counters.memory_refusals()).counter(
        "idem_memory_refusals_total",
        "OOM replies, without those at the limit of a key prefix or of the sliding records.",
    );
    super::prefixes::write(page, node);
}

pub(super) fn wal(page: &mut Page, state: &State, node: &Node) {
    let end = node.appended();
    let snapshot = state.store.newest_snapshot().unwrap_or_default();
    page.field("wal_lsn", end.get())
        .gauge("idem_wal_lsn", "The end of the log.");
    page.field("wal_written_lsn", node.written());
    page.field("wal_synced_lsn", node.synced().get())
        .gauge("idem_wal_synced_lsn", "The end of the synced log.");
    page.field("wal_epoch", node.epoch().number)
        .gauge("idem_wal_epoch", "The epoch of the last EpochStart.");
    page.field("wal_epoch_time_ms", node.epoch_time());
    // `walctl merge` concludes from this whether the log has all records of its source.
    page.lazy("wal_epoch_ends", || {
        let ends = state.stats.ended_epochs().chain([(node.epoch(), end)]);
        Vec::from_iter(ends.map(|(epoch, end)| format!("{epoch}={end}"))).join(",")
    });
    page.lazy("wal_recovery", || match state.stats.last_recovery() {
        Some([left, begun]) => format!(
            "left_epoch={},left_node={},lsn={},epoch={}",
            left.epoch, left.node, begun.first_lsn, begun.epoch
        ),
        None => "none".to_owned(),
    });
    // `idemctl status` concludes from this which of two logs to keep.
    page.lazy("wal_promotions", || with_commas(state.stats.promotions()));
    // These two lists are the sources that `walctl merge` accepts besides the node's own log.
    page.lazy("wal_ancestors", || with_commas(state.stats.ancestors()));
    if let Some(ownership) = node.keyspace().ownership() {
        page.lazy("wal_shards", || with_commas(ownership.layout.shards.keys()));
    }
    page.lazy("wal_deletions_to_undo", || {
        match node.destroyed().to_undo(state.clock.now()) {
            Some(lsns) => format!("first={},last={}", lsns.start(), lsns.end()),
            None => "none".to_owned(),
        }
    });
    page.field("wal_epoch_is_own", u8::from(state.role.has_begun(node.epoch())));
    page.lazy("wal_position", || super::log_position(node));
    page.field("wal_format", idem_protocol::wal::FORMAT_VERSION);
    page.field("wal_time_ms", node.log_time());
    state.stats.write_log(page);
    page.field("wal_last_snapshot_lsn", snapshot);
    page.value(end.get().saturating_sub(snapshot.get()))
        .gauge("idem_snapshot_replay_bytes", "Log after the newest snapshot.");
    // The metrics thread measures the disk itself. A local file system answers from memory, also while its disk hangs.
    if page.is_info()
        && let Some((available, size)) = disk::space(&state.config.options().dir, Dir::Wal)
    {
        page.field("disk_available_bytes", available);
        page.field("disk_size_bytes", size);
        if let Some((available, total)) = disk::inodes(&state.config.options().dir, Dir::Wal) {
            page.field("disk_available_inodes", available);
            page.field("disk_total_inodes", total);
        }
    }
}

fn with_commas(ids: impl IntoIterator<Item = impl ToString>) -> String {
    Vec::from_iter(ids.into_iter().map(|id| id.to_string())).join(",")
}

pub(super) fn results(page: &mut Page, state: &State, node: &Node) {
    let keyspace = node.keyspace();
    let store = &state.store;
    page.field("results_in_memory_bytes", keyspace.resident_bytes())
        .gauge("idem_results_in_memory_bytes", "Completed records in memory.");
    page.field(
        "results_on_disk",
        keyspace.items().saturating_sub(keyspace.residents()),
    )
    .gauge(
        "idem_results_on_disk",
        "Completed records that only result files have.",
    );
    page.field("results_on_disk_bytes", store.file_bytes(node))
        .gauge("idem_results_on_disk_bytes", "Size of the result files.");
    page.field("result_files", store.files(node))
        .gauge("idem_results_files", "Result files.");
    state.stats.result_reads.write(page);
    let (indexes, index_bytes) = state
        .index
        .as_ref()
        .map_or((0, 0), |index| (index.index_files(), index.memory_bytes()));
    page.field("index_memory_bytes", index_bytes).gauge(
        "idem_index_memory_bytes",
        "Filters of the keys in result files. They lower maxmemory only in a cgroup.",
    );
    page.field("index_files", indexes)
        .gauge("idem_index_files", "Indexes. A miss asks one filter of each.");
    page.field("tombstones", node.catalog().tombstones()).gauge(
        "idem_tombstones",
        "Deleted or edited records that result files still hold.",
    );
    page.field_as("compaction_running", store.is_compacting(), u8::from)
        .gauge(
            "idem_compaction_running",
            "1 while the primary compacts result files.",
        );
    page.field_as(
        "result_disk_full",
        store.space() == idem_store::Space::Short,
        u8::from,
    )
    .gauge(
        "idem_results_disk_full",
        "1 while results cannot move to the disk.",
    );
}
