//! The figures of a run. INFO and `/metrics` both read them, and each figure is declared once ([`Page`]).
//!
//! # Invariants
//!
//! * A metrics sample runs on the main thread, so it visits no key, client or file. Such work needs [`Page::is_info`].
//! * Sections and fields keep Redis's order, because clients and exporters parse them line by line.
//! * The client libraries own `idem_outcomes_total`, `idem_confirmed_total`, `idem_unconfirmed_*` and `idem_http_*`.

mod data;
mod prefixes;
mod process;
mod replication;
mod shards;
mod sliding;

use idem_engine::Node;

pub(crate) use self::process::{REDIS_VERSION, SERVER_NAME};
pub(crate) use self::replication::{
    ROLES, ShownRole, log_position, replica_lag, replication_offset, role, shown_primary,
};
use super::{Core, State};
use crate::stats::Page;

type Section = (&'static str, fn(&mut Page, &State, &Node));

/// The name of each INFO section, and the function that declares its figures.
pub(crate) const SECTIONS: [Section; 14] = [
    ("Server", process::server),
    ("Clients", process::clients),
    ("Memory", data::memory),
    ("Persistence", data::persistence),
    ("Stats", process::stats),
    ("Replication", replication::replication),
    ("CPU", process::cpu),
    ("Commandstats", process::commandstats),
    ("Errorstats", process::errorstats),
    ("Cluster", shards::cluster),
    ("Keyspace", data::keyspace),
    ("Idempotency", data::idempotency),
    ("Wal", data::wal),
    ("Results", data::results),
];

/// The metrics of all sections.
pub(crate) fn metrics(core: &Core) -> Page {
    let mut page = Page::for_metrics();
    for (_, fill) in SECTIONS {
        fill(&mut page, &core.state, &core.node);
    }
    page
}
