//! Options for the metrics port.

use super::row::{Kind, OptionRow};
use crate::config::values::{format_switch, set_number, set_switch};

pub(super) const PORT: OptionRow = OptionRow {
    name: "metrics-port",
    value: "PORT",
    default: "",
    help: "HTTP port for /metrics, /healthz and /readyz; 0 picks a free port and prints it in the ready line",
    kind: Kind::Number,
    at_run_time: false,
    set: |options, text| {
        let mut port = None;
        if !text.is_empty() {
            set_number(port.insert(0), text, 0, u16::MAX)?;
        }
        options.metrics_port = port;
        Ok(())
    },
    get: |options| {
        options
            .metrics_port
            .map_or_else(String::new, |port| port.to_string())
    },
};

pub(super) const READY_MAX_LAG: OptionRow = OptionRow {
    name: "ready-max-lag-ms",
    value: "MILLISECONDS",
    default: "5000",
    help: "/readyz fails on a replica whose data is older than this (500 to 86400000)",
    kind: Kind::Number,
    at_run_time: true,
    set: |options, text| set_number(&mut options.ready_max_lag_ms, text, 500, 86_400_000),
    get: |options| options.ready_max_lag_ms.to_string(),
};

pub(super) const TLS: OptionRow = OptionRow {
    name: "tls-metrics",
    value: "YES|NO",
    default: "no",
    help: "Serve HTTPS on metrics-port; tls-auth-clients applies to it too",
    kind: Kind::Switch,
    at_run_time: false,
    set: |options, text| set_switch(&mut options.tls_metrics, text),
    get: |options| format_switch(options.tls_metrics),
};
