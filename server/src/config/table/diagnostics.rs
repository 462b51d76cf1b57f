//! Options for logging, the slow log, the latency monitor and DEBUG.

use super::row::{Kind, OptionRow};
use crate::config::values::{DEBUG_ACCESSES, LOG_FORMATS, LOG_LEVELS, format_choice, set_choice, set_number};

/// Redis stores these thresholds as signed integers.
const THRESHOLD_MAX: u64 = i64::MAX as u64;

pub(super) const LOG_LEVEL: OptionRow = OptionRow {
    name: "log-level",
    value: "LEVEL",
    default: "info",
    help: "Lowest severity to log",
    kind: Kind::Text,
    at_run_time: true,
    set: |options, text| set_choice(&mut options.log_level, text, LOG_LEVELS),
    get: |options| format_choice(LOG_LEVELS, options.log_level),
};

pub(super) const LOG_FORMAT: OptionRow = OptionRow {
    name: "log-format",
    value: "FORMAT",
    default: "text",
    help: "Format of log lines on stderr",
    kind: Kind::Text,
    at_run_time: false,
    set: |options, text| set_choice(&mut options.log_format, text, LOG_FORMATS),
    get: |options| format_choice(LOG_FORMATS, options.log_format),
};

pub(super) const SLOWLOG_LOG_SLOWER_THAN: OptionRow = OptionRow {
    name: "slowlog-log-slower-than",
    value: "MICROSECONDS",
    default: "10000",
    help: "Record commands that take at least this long in SLOWLOG; 0 records all, -1 disables it",
    kind: Kind::Number,
    at_run_time: true,
    set: |options, text| {
        if text == "-1" {
            options.slowlog_usec = None;
            return Ok(());
        }
        let mut usec = 0;
        set_number(&mut usec, text, 0, THRESHOLD_MAX).map_err(|reason| format!("{reason}, or -1"))?;
        options.slowlog_usec = Some(usec);
        Ok(())
    },
    get: |options| {
        options
            .slowlog_usec
            .map_or_else(|| "-1".to_owned(), |usec| usec.to_string())
    },
};

pub(super) const SLOWLOG_MAX_LEN: OptionRow = OptionRow {
    name: "slowlog-max-len",
    value: "COUNT",
    default: "128",
    help: "Maximum number of SLOWLOG entries (0 to 100000); each uses up to 5 kB",
    kind: Kind::Number,
    at_run_time: true,
    set: |options, text| set_number(&mut options.slowlog_max_len, text, 0, 100_000),
    get: |options| options.slowlog_max_len.to_string(),
};

pub(super) const LATENCY_MONITOR_THRESHOLD: OptionRow = OptionRow {
    name: "latency-monitor-threshold",
    value: "MILLISECONDS",
    default: "0",
    help: "Record commands and syncs that take at least this long in LATENCY; 0 disables it",
    kind: Kind::Number,
    at_run_time: true,
    set: |options, text| set_number(&mut options.latency_monitor_ms, text, 0, THRESHOLD_MAX),
    get: |options| options.latency_monitor_ms.to_string(),
};

pub(super) const ENABLE_DEBUG_COMMAND: OptionRow = OptionRow {
    name: "enable-debug-command",
    value: "NO|LOCAL|YES",
    default: "no",
    help: "Allow DEBUG, which can block the server for 30 s; local allows only clients on this machine",
    kind: Kind::Text,
    at_run_time: false,
    set: |options, text| set_choice(&mut options.enable_debug_command, text, DEBUG_ACCESSES),
    get: |options| format_choice(DEBUG_ACCESSES, options.enable_debug_command),
};
