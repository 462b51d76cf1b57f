//! Limits for clients.

use std::time::Duration;

use super::row::{Kind, OptionRow};
use crate::config::values::{set_number, set_size};

/// A bound for sums of buffer sizes, so that they never overflow.
const BUFFER_BYTES_MAX: u64 = 1 << 40;

pub(super) const PROTO_MAX_BULK_LEN: OptionRow = OptionRow {
    name: "proto-max-bulk-len",
    value: "SIZE",
    default: "16mb",
    help: "Maximum size of a command argument (1kb to 256mb); IDEM results are also limited to 4 MiB",
    kind: Kind::Size,
    at_run_time: true,
    set: |options, text| set_size(&mut options.proto_max_bulk_len, text, 1 << 10, 256 << 20),
    get: |options| options.proto_max_bulk_len.to_string(),
};

pub(super) const MAXCLIENTS: OptionRow = OptionRow {
    name: "maxclients",
    value: "COUNT",
    default: "10000",
    help: "Maximum number of connected clients; further connections get an error and are closed",
    kind: Kind::Number,
    at_run_time: true,
    set: |options, text| set_number(&mut options.maxclients, text, 1, 1_000_000),
    get: |options| options.maxclients.to_string(),
};

pub(super) const TIMEOUT: OptionRow = OptionRow {
    name: "timeout",
    value: "SECONDS",
    default: "0",
    help: "Close clients that are idle for this many seconds; 0 = never. A client with a partial command older \
           than 60 s is always closed",
    kind: Kind::Number,
    at_run_time: true,
    set: |options, text| {
        let mut seconds = 0_u32;
        set_number(&mut seconds, text, 0, u32::MAX)?;
        options.timeout = Duration::from_secs(u64::from(seconds));
        Ok(())
    },
    get: |options| options.timeout.as_secs().to_string(),
};

pub(super) const CLIENT_OUTPUT_BUFFER_LIMIT: OptionRow = OptionRow {
    name: "client-output-buffer-limit",
    value: "SIZE",
    default: "64mb",
    help: "Size of unsent replies at which a client's commands wait; 10 s without reading then disconnect it",
    kind: Kind::Size,
    at_run_time: true,
    set: |options, text| {
        // `CONFIG GET *` shows the size in Redis's notation, and scripts set what they have read.
        let size = text
            .strip_prefix("normal ")
            .and_then(|rest| rest.strip_suffix(" 0 0"));
        set_size(
            &mut options.client_output_buffer_limit,
            size.unwrap_or(text),
            16 << 10,
            BUFFER_BYTES_MAX,
        )
    },
    get: |options| options.client_output_buffer_limit.to_string(),
};

pub(super) const CLIENT_QUERY_BUFFER_LIMIT: OptionRow = OptionRow {
    name: "client-query-buffer-limit",
    value: "SIZE",
    default: "32mb",
    help: "Maximum size of a partial command per client; a client that exceeds it is disconnected",
    kind: Kind::Size,
    at_run_time: true,
    set: |options, text| {
        set_size(
            &mut options.client_query_buffer_limit,
            text,
            16 << 10,
            BUFFER_BYTES_MAX,
        )
    },
    get: |options| options.client_query_buffer_limit.to_string(),
};

pub(super) const CLIENT_BUFFERS_TOTAL: OptionRow = OptionRow {
    name: "client-buffers-total",
    value: "SIZE",
    default: "1gb",
    help: "Maximum size of all client buffers; above it, the client that uses the most is disconnected",
    kind: Kind::Size,
    at_run_time: true,
    set: |options, text| set_size(&mut options.client_buffers_total, text, 1 << 20, BUFFER_BYTES_MAX),
    get: |options| options.client_buffers_total.to_string(),
};
