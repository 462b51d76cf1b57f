//! Chooses the server commands for the audit trail, and describes the object of each action without its secrets.

use idem_engine::{AuditedWrite, Request};
use idem_protocol::command::args::is;
use idem_protocol::command::{Categories, CommandId, SubcommandId};
use idem_protocol::escape::escape;

use super::context::Context;
use crate::clients::{Action, Actor, Client};
use crate::stats::slowlog;

/// The name that idemctl gives its connections.
pub(super) const TOOL_NAME: &str = "idemctl";

/// A line shows this much of each argument or key. A limit on the whole line would let one argument hide the next.
const ARGUMENT_BYTES_MAX: usize = 256;

/// No command needs more arguments, but some accept repeated ones.
const ARGUMENTS_MAX: usize = 1027;

/// Whether a server command belongs in the trail. The list names the exceptions, so that a new admin command is audited.
pub(super) fn is_audited(request: Request<'_>) -> bool {
    use SubcommandId::{
        AclDryrun, AclGetuser, AclList, AclLog, AclUsers, ClientList, ConfigGet, SlowlogGet, SlowlogLen,
    };
    let only_reads = match request.subcommand() {
        Some(
            AclDryrun | AclGetuser | AclList | AclUsers | ClientList | ConfigGet | SlowlogGet | SlowlogLen,
        ) => true,
        Some(AclLog) => !is(request.arg(2), "RESET"),
        Some(_) => false,
        None => matches!(
            request.route.spec.id,
            CommandId::Lastsave | CommandId::Nodes | CommandId::Replicas | CommandId::Role
        ),
    };
    request.route.categories().contains(Categories::ADMIN) && !only_reads
}

pub(super) fn actor(client: &Client) -> Actor {
    Actor {
        user: client.login.user_name(),
        address: client.address,
        is_tool: client.state.borrow().name == TOOL_NAME,
    }
}

/// Logs a server command that was accepted. One that replies later, such as FAILOVER, can still fail.
pub(super) fn log_command(actor: &Actor, request: Request<'_>, context: &mut Context<'_>) {
    let audit = &mut context.state.audit;
    if request.route.spec.id == CommandId::Idemrepl {
        return audit.write(actor, Action::LINK, || "all data".to_owned());
    }
    let action = Action {
        name: request.route.full_name(),
        effect: "an admin command was accepted",
        db: None,
    };
    audit.write(actor, action, || arguments(request));
}

/// Logs a write that the engine has reported.
pub(super) fn log_write(write: AuditedWrite<'_>, context: &mut Context<'_>) {
    let effect = match (write.key, write.destroyed) {
        (None, 0) => "an admin command was accepted",
        (None, _) => "a flush has destroyed operations",
        (Some(_), 1..) => "an operation was destroyed",
        (Some(_), 0) if !write.is_resolution => "an operation was written",
        (Some(_), 0) if write.request.subcommand() == Some(SubcommandId::IdemAbort) => {
            "an abandoned operation was aborted"
        }
        (Some(_), 0) => "an abandoned operation was completed",
    };
    let action = Action {
        name: write.request.route.full_name(),
        effect,
        db: Some(write.db),
    };
    let object = || write.key.map_or_else(|| arguments(write.request), excerpt);
    context.state.audit.write(&actor(context.client), action, object);
}

/// The arguments after the command's name and its subcommand.
fn arguments(request: Request<'_>) -> String {
    let first = 1 + usize::from(request.route.subcommand.is_some());
    let words = request.args.iter().enumerate().take(ARGUMENTS_MAX).skip(first);
    let words = words.map(|(index, word)| match is_secret(request, index) {
        true => "(redacted)".to_owned(),
        false => excerpt(word),
    });
    Vec::from_iter(words).join(" ")
}

/// The slow log hides all arguments of ACL, because a mistyped call can have a password anywhere. The trail has only
/// accepted calls, and must show which rights a user has got.
fn is_secret(request: Request<'_>, index: usize) -> bool {
    match request.subcommand() {
        Some(SubcommandId::AclSetuser) => {
            index > 2 && matches!(request.arg(index), [b'>' | b'<' | b'#' | b'!', ..])
        }
        Some(SubcommandId::ConfigSet) => slowlog::is_secret(request.args, index),
        _ => false,
    }
}

fn excerpt(bytes: &[u8]) -> String {
    match bytes.split_at_checked(ARGUMENT_BYTES_MAX) {
        Some((start, [_, ..])) => escape(start) + "…",
        _ => escape(bytes),
    }
}
