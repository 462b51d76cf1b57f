//! One module per command.

pub(crate) mod failover;
pub(crate) mod horizon;
pub(crate) mod inspect;
pub(crate) mod key;
pub(crate) mod nodes;
pub(crate) mod pending;
pub(crate) mod replace;
pub(crate) mod resolve;
pub(crate) mod shards;
pub(crate) mod status;
pub(crate) mod status_progress;
