//! Options of a cluster node.

use idem_replica::Address;

use super::row::{Kind, OptionRow};
use crate::config::service_names;
use crate::config::values::{format_switch, set_number, set_switch};

/// A timeout must span at least two heartbeats.
const TIMEOUT_MS_MIN: u64 = 200;
const TIMEOUT_MS_MAX: u64 = 600_000;

fn parse_address(text: &str) -> Result<Address, String> {
    text.trim().parse().map_err(|error| format!("`{text}`: {error}"))
}

pub(super) const NODES: OptionRow = OptionRow {
    name: "cluster-nodes",
    value: "HOST:PORT,...",
    default: "",
    help: "Form or join a cluster of these nodes, witness included. Once the node belongs to a cluster, the stored \
           addresses win",
    kind: Kind::Text,
    at_run_time: false,
    set: |options, text| {
        options.cluster_nodes = text
            .split_terminator(',')
            .map(parse_address)
            .collect::<Result<_, _>>()?;
        Ok(())
    },
    get: |options| {
        options
            .cluster_nodes
            .iter()
            .map(Address::to_string)
            .collect::<Vec<_>>()
            .join(",")
    },
};

pub(super) const ANNOUNCE: OptionRow = OptionRow {
    name: "announce",
    value: "HOST:PORT",
    default: "",
    help: "This node's entry in cluster-nodes. Clients and the other nodes connect to it. Without it, the node uses bind \
           and port",
    kind: Kind::Text,
    at_run_time: false,
    set: |options, text| {
        options.announce = (!text.is_empty()).then(|| parse_address(text)).transpose()?;
        Ok(())
    },
    get: |options| {
        options
            .announce
            .as_ref()
            .map(Address::to_string)
            .unwrap_or_default()
    },
};

pub(super) const WITNESS: OptionRow = OptionRow {
    name: "witness",
    value: "YES|NO",
    default: "no",
    help: "Vote in the cluster, but hold no data",
    kind: Kind::Switch,
    at_run_time: false,
    set: |options, text| set_switch(&mut options.witness, text),
    get: |options| format_switch(options.witness),
};

pub(super) const MEMBER_TIMEOUT: OptionRow = OptionRow {
    name: "member-timeout-ms",
    value: "MS",
    default: "1000",
    help: "The primary of a cluster removes a member that is late by this many milliseconds",
    kind: Kind::Number,
    at_run_time: true,
    set: |options, text| {
        set_number(
            &mut options.member_timeout_ms,
            text,
            TIMEOUT_MS_MIN,
            TIMEOUT_MS_MAX,
        )
    },
    get: |options| options.member_timeout_ms.to_string(),
};

pub(super) const FAILOVER_TIMEOUT: OptionRow = OptionRow {
    name: "failover-timeout-ms",
    value: "MS",
    default: "2000",
    help: "A member replaces a primary that is silent for this many milliseconds; must be above member-timeout-ms",
    kind: Kind::Number,
    at_run_time: true,
    set: |options, text| {
        set_number(
            &mut options.failover_timeout_ms,
            text,
            TIMEOUT_MS_MIN,
            TIMEOUT_MS_MAX,
        )
    },
    get: |options| options.failover_timeout_ms.to_string(),
};

pub(super) const SENTINEL_NAMES: OptionRow = OptionRow {
    name: "sentinel-names",
    value: "NAME,...",
    default: "mymaster,idemd,idem",
    help: "The service names that a cluster node lists in SENTINEL MASTERS. redis-py and redis-rs must use one of them",
    kind: Kind::Text,
    at_run_time: true,
    set: |options, text| {
        options.sentinel_names = service_names::parse_list(text)?;
        Ok(())
    },
    get: |options| options.sentinel_names.join(","),
};
