//! Options for the log and snapshots.

use super::row::{Kind, OptionRow};
use crate::config::values::{FSYNC_POLICIES, format_choice, format_switch, set_choice, set_size, set_switch};

pub(super) const APPENDFSYNC: OptionRow = OptionRow {
    name: "appendfsync",
    value: "POLICY",
    default: "always",
    help: "When to sync the log: always (before every reply), everysec (a power loss can lose the last \
           second), no (the kernel decides)",
    kind: Kind::Text,
    at_run_time: true,
    set: |options, text| set_choice(&mut options.appendfsync, text, FSYNC_POLICIES),
    get: |options| format_choice(FSYNC_POLICIES, options.appendfsync),
};

pub(super) const WAL_SEGMENT_BYTES: OptionRow = OptionRow {
    name: "wal-segment-bytes",
    value: "SIZE",
    default: "64mb",
    help: "Size of new log segments, including the header (1mb to 4gb)",
    kind: Kind::Size,
    at_run_time: true,
    set: |options, text| set_size(&mut options.wal_segment_bytes, text, 1 << 20, 4 << 30),
    get: |options| options.wal_segment_bytes.to_string(),
};

pub(super) const WAL_KEEP_BYTES: OptionRow = OptionRow {
    name: "wal-keep-bytes",
    value: "SIZE",
    default: "1gb",
    help: "Amount of log older than the snapshots to retain, for history and point-in-time recovery",
    kind: Kind::Size,
    at_run_time: true,
    set: |options, text| set_size(&mut options.wal_keep_bytes, text, 0, 1 << 50),
    get: |options| options.wal_keep_bytes.to_string(),
};

pub(super) const SNAPSHOT_WAL_BYTES: OptionRow = OptionRow {
    name: "snapshot-wal-bytes",
    value: "SIZE",
    default: "256mb",
    help: "Start a snapshot after this much new log",
    kind: Kind::Size,
    at_run_time: true,
    set: |options, text| set_size(&mut options.snapshot_wal_bytes, text, 4 << 10, 1 << 50),
    get: |options| options.snapshot_wal_bytes.to_string(),
};

pub(super) const STRICT_RECOVERY: OptionRow = OptionRow {
    name: "strict-recovery",
    value: "YES|NO",
    default: "no",
    help: "Refuse to start, instead of truncating, when the log ends in invalid data that may have been synced \
           (UNPROVEN_TAIL)",
    kind: Kind::Switch,
    at_run_time: false,
    set: |options, text| set_switch(&mut options.strict_recovery, text),
    get: |options| format_switch(options.strict_recovery),
};
