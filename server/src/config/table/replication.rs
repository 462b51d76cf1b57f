//! Options for replication.

use idem_replica::Address;

use super::row::{Kind, OptionRow};
use crate::config::values::set_number;

pub(super) const REPLICAOF: OptionRow = OptionRow {
    name: "replicaof",
    value: "HOST:PORT",
    default: "",
    help: "Create a new data directory as a replica of this primary. An existing directory keeps its role; the REPLICAOF \
           command changes it",
    kind: Kind::Text,
    at_run_time: false,
    set: |options, text| {
        let address = (!text.is_empty()).then(|| text.parse()).transpose();
        options.replicaof = address.map_err(|error| format!("`{text}`: {error}"))?;
        Ok(())
    },
    get: |options| {
        options
            .replicaof
            .as_ref()
            .map(Address::to_string)
            .unwrap_or_default()
    },
};

pub(super) const PRIORITY: OptionRow = OptionRow {
    name: "replica-priority",
    value: "NUMBER",
    default: "100",
    help: "Sentinel promotes the replica with the lowest priority, and never one with 0",
    kind: Kind::Number,
    at_run_time: true,
    set: |options, text| set_number(&mut options.replica_priority, text, 0, i32::MAX.cast_unsigned()),
    get: |options| options.replica_priority.to_string(),
};

pub(super) const ANNOUNCE_IP: OptionRow = OptionRow {
    name: "replica-announce-ip",
    value: "HOST",
    default: "",
    help: "Host that the primary lists for this replica. Without it, the primary lists the bind address or the link's \
           source address",
    kind: Kind::Text,
    at_run_time: true,
    set: |options, text| {
        if !text.is_empty() {
            Address::new(text, "1").map_err(|error| format!("`{text}`: {error}"))?;
        }
        options.replica_announce_ip = text.to_owned();
        Ok(())
    },
    get: |options| options.replica_announce_ip.clone(),
};

pub(super) const ANNOUNCE_PORT: OptionRow = OptionRow {
    name: "replica-announce-port",
    value: "PORT",
    default: "0",
    help: "Port that the primary lists for this replica; 0 means the listening port",
    kind: Kind::Number,
    at_run_time: true,
    set: |options, text| set_number(&mut options.replica_announce_port, text, 0, u16::MAX),
    get: |options| options.replica_announce_port.to_string(),
};
