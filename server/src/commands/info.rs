//! `INFO`: Redis's sections and field names where the meaning is the same, then `Idempotency` and `Wal`.
//!
//! Fields for missing features, such as scripts and tracking, are omitted. `core/figures` declares the fields.

use idem_engine::{Node, Request, limits};
use idem_protocol::command::args::is;
use idem_protocol::resp::encode::Reply;

use super::comparison;
use super::context::Context;
use super::reply::CommandResult;
use crate::core::discovery::hides_role;
use crate::core::figures::SECTIONS;
use crate::stats::Page;

/// `INFO [section …]`. Unknown names are ignored. `all` and `everything` select all sections. As in Redis, no name and
/// `default` omit Commandstats. Only its own name selects Comparison, because that section reads files.
pub(super) fn execute<'a>(request: Request<'a>, context: &Context<'_>, node: &Node) -> CommandResult<'a> {
    let state = &*context.state;
    let names = limits::names(request.args.tail(1))?;
    let is_named = |section: &str| names.iter().any(|name| is(name, section));
    let all = is_named("all") || is_named("everything");
    let default = names.is_empty() || is_named("default");
    let mut text = String::new();
    for (section, fill) in SECTIONS {
        // The empty node of a loading server would report an empty log.
        if state.phase.is_loading() && matches!(section, "Keyspace" | "Idempotency" | "Wal") {
            continue;
        }
        if all || (default && section != "Commandstats") || is_named(section) {
            let mut page = Page::for_info();
            fill(&mut page, state, node);
            let gap = if text.is_empty() { "" } else { "\r\n" };
            text.extend([gap, "# ", section, "\r\n"]);
            for (name, value) in page.fields() {
                let value = if name == "role" && hides_role(state, context.client) {
                    "slave"
                } else {
                    value
                };
                text.extend([name, ":", value, "\r\n"]);
            }
        }
    }
    if is_named(comparison::SECTION) {
        let gap = if text.is_empty() { "" } else { "\r\n" };
        text.extend([gap, "# ", comparison::SECTION, "\r\n"]);
        for (name, value) in comparison::page(context).fields() {
            text.extend([name, ":", value, "\r\n"]);
        }
    }
    Ok(Reply::Verbatim(text))
}
