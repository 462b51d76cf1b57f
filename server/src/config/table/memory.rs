//! Options for the memory limit and eviction.

use idem_engine::EvictionPolicy;

use super::row::{Kind, OptionRow};
use crate::config::values::{format_switch, set_choice, set_number, set_size, set_switch};

pub(super) const MAXMEMORY: OptionRow = OptionRow {
    name: "maxmemory",
    value: "SIZE",
    default: "0",
    help: "Memory limit for data, excluding client buffers; 0 = no limit",
    kind: Kind::Size,
    at_run_time: true,
    set: |options, text| set_size(&mut options.maxmemory, text, 0, 1 << 50),
    get: |options| options.maxmemory.to_string(),
};

pub(super) const MAXMEMORY_POLICY: OptionRow = OptionRow {
    name: "maxmemory-policy",
    value: "POLICY",
    default: "noeviction",
    help: "Behaviour at maxmemory: noeviction rejects writes; the other policies evict keys",
    kind: Kind::Text,
    at_run_time: true,
    set: |options, text| set_choice(&mut options.maxmemory_policy, text, &EvictionPolicy::ALL),
    get: |options| options.maxmemory_policy.name().to_owned(),
};

pub(super) const MAXMEMORY_SAMPLES: OptionRow = OptionRow {
    name: "maxmemory-samples",
    value: "COUNT",
    default: "5",
    help: "Number of keys to sample per eviction (1 to 64)",
    kind: Kind::Number,
    at_run_time: true,
    set: |options, text| set_number(&mut options.maxmemory_samples, text, 1, 64),
    get: |options| options.maxmemory_samples.to_string(),
};

pub(super) const IDEM_EVICTABLE: OptionRow = OptionRow {
    name: "idem-evictable",
    value: "YES|NO",
    default: "no",
    help: "Allow eviction of IDEM records; an operation whose record was evicted can run again",
    kind: Kind::Switch,
    at_run_time: true,
    set: |options, text| set_switch(&mut options.idem_evictable, text),
    get: |options| format_switch(options.idem_evictable),
};
