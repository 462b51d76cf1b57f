//! Resolves a call to its rows in the command table.

use super::errors;
use super::flags::{Categories, Flags};
use super::spec::{CommandId, CommandSpec, SubcommandSpec};
use super::table::lookup;
use crate::resp::Args;

const UNKNOWN_ACTION: &str = "ERR syntax error: the action must be BEGIN, COMPLETE, ABORT, EXTEND or INSPECT";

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

    /// 0 for the command itself, or the subcommand's number from 1.
    #[inline]
    pub fn position(&self) -> usize {
        self.subcommand
            .and_then(|sub| self.spec.subcommands.element_offset(sub))
            .map_or(0, |index| index + 1)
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
            None if spec.id == CommandId::Idem => return Err(UNKNOWN_ACTION.into()),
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
