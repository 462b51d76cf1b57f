//! `INFO`: Redis's sections and field names where the meaning is the same, then `Idempotency` and `Wal`.
//!
//! Sections keep Redis's order, because Sentinel and other tools parse them line by line. Fields for missing features, such
//! as scripts and tracking, are omitted.

mod page;
mod sections;

use idem_engine::{Node, Request, limits};
use idem_protocol::command::args::is;
use idem_protocol::resp::encode::Reply;

use self::page::Page;
pub(super) use self::sections::{REDIS_VERSION, SERVER_NAME, replication_offset};
use super::context::Context;
use super::reply::CommandResult;

type Section = (&'static str, fn(&mut Page, &Context<'_>, &Node));

const SECTIONS: [Section; 13] = [
    ("Server", sections::server),
    ("Clients", sections::clients),
    ("Memory", sections::memory),
    ("Persistence", sections::persistence),
    ("Stats", sections::stats),
    ("Replication", sections::replication),
    ("CPU", sections::cpu),
    ("Commandstats", sections::commandstats),
    ("Errorstats", sections::errorstats),
    ("Cluster", sections::cluster),
    ("Keyspace", sections::keyspace),
    ("Idempotency", sections::idempotency),
    ("Wal", sections::wal),
];

/// `INFO [section …]`. Unknown names are ignored. `all` and `everything` select all sections. As in Redis, no name and
/// `default` omit Commandstats.
pub(super) fn execute<'a>(request: Request<'a>, context: &Context<'_>, node: &Node) -> CommandResult<'a> {
    let names = limits::names(request.args.tail(1))?;
    let is_named = |section: &str| names.iter().any(|name| is(name, section));
    let all = is_named("all") || is_named("everything");
    let default = names.is_empty() || is_named("default");
    let mut page = Page::default();
    for (section, fill) in SECTIONS {
        // The empty node of a loading server would report an empty log.
        if context.state.phase.is_loading() && matches!(section, "Keyspace" | "Idempotency" | "Wal") {
            continue;
        }
        if all || (default && section != "Commandstats") || is_named(section) {
            page.begin(section);
            fill(&mut page, context, node);
        }
    }
    Ok(Reply::Verbatim("txt", page.text.into()))
}
