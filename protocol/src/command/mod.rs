//! The command table: the single source of command metadata.
//!
//! The table drives arity checks, `COMMAND`, help texts, ACL categories and key positions. A new command needs a row
//! here and an implementation in the engine or the server.
//!
//! # Vocabulary
//!
//! * **row**: a static [`CommandSpec`], found with [`lookup`] or [`spec`].
//! * **container**: a command whose subcommands have their own rows (`CLIENT`, `COMMAND`, `IDEM`).
//! * **route**: the command and subcommand rows of one call, found with [`resolve`].
//!
//! # IDEM
//!
//! `IDEM key ACTION …` has its key in argument 1, so that clients and proxies can route it without knowing the command.
//! Clients assume that subcommands are in argument 1, so `COMMAND` shows IDEM as a plain single-key command. `COMMAND
//! DOCS` lists the actions as subcommands. Errors and ACL rules use names such as `idem|begin`.

pub mod args;
pub mod docs;
pub mod errors;
mod flags;
mod glob;
mod keys;
mod spec;
pub mod syntax;
mod table;

pub use flags::{Categories, Flags};
pub use keys::{Keys, keys};
pub use spec::{CommandId, CommandSpec, KeySpec, SubcommandId, SubcommandSpec};

use crate::resp::Args;
use table::TABLE;

/// Every command, grouped.
pub fn all() -> &'static [CommandSpec] {
    &TABLE
}

/// The row of a command.
pub fn spec(id: CommandId) -> &'static CommandSpec {
    // A compile-time assertion checks that each variant equals its table index.
    &TABLE[id as usize]
}

/// Looks up a command by name, ignoring case. Hashes three bytes, usually compares once, and does not allocate.
pub fn lookup(name: &[u8]) -> Option<&'static CommandSpec> {
    table::lookup(name)
}

/// Whether the name indicates an HTTP request: `POST` or `Host:`, ignoring case, as in Redis.
///
/// An attacker can make a browser send a request whose body contains commands. The server therefore closes the
/// connection at these names without a reply. The `Host:` header catches other methods before their body.
pub fn is_http(name: &[u8]) -> bool {
    name.eq_ignore_ascii_case(b"post") || name.eq_ignore_ascii_case(b"host:")
}

/// The table rows of one call.
#[derive(Debug, Clone, Copy)]
pub struct Route {
    /// The command.
    pub spec: &'static CommandSpec,
    /// Its subcommand or action, when it is a container and the call names one.
    pub subcommand: Option<&'static SubcommandSpec>,
}

impl Route {
    /// `get`, `client|setname`: as error texts, listings and ACL rules spell it.
    pub fn full_name(&self) -> &'static str {
        self.subcommand.map_or(self.spec.name, |sub| sub.full_name)
    }

    /// The subcommand's flags, or else the command's.
    pub fn flags(&self) -> Flags {
        self.subcommand.map_or(self.spec.flags, |sub| sub.flags)
    }

    /// The subcommand's categories, or else the command's.
    pub fn categories(&self) -> Categories {
        self.subcommand.map_or(self.spec.categories, |sub| sub.categories)
    }
}

/// Finds the rows of a call. Checks the command, the subcommand and the arity, in that order, as Redis does. Allocates
/// only for the error text.
pub fn resolve(args: Args<'_>) -> Result<Route, errors::Text> {
    let Some(spec) = lookup(args.name()) else {
        return Err(errors::unknown_command(args));
    };
    let route = match spec.subcommand_word(args) {
        None => Route {
            spec,
            subcommand: None,
        },
        Some(word) => match spec.subcommand(word) {
            Some(sub) => Route {
                spec,
                subcommand: Some(sub),
            },
            // "Try IDEM HELP" would be wrong advice: HELP would be the key.
            None if spec.subcommand_at > 1 => return Err(errors::syntax()),
            None => return Err(errors::unknown_subcommand(spec, word)),
        },
    };
    let arity_ok = match route.subcommand {
        Some(sub) => sub.arity_ok(args.len()),
        None => spec.arity_ok(args.len()),
    };
    if arity_ok {
        Ok(route)
    } else {
        Err(errors::wrong_arguments(route.full_name()))
    }
}
