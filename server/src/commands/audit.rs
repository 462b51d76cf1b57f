//! Chooses the server commands for the audit trail, and describes the object of each action without its secrets.

use idem_engine::{AuditedWrite, Request};
use idem_protocol::command::args::is;
use idem_protocol::command::{Categories, CommandId, SubcommandId};
use idem_protocol::escape::escape;
use idem_protocol::names::TOOL_NAME;

use super::context::Context;
use crate::acl::Users;
use crate::clients::{Action, Actor, Client};
use crate::config::table::{Kind, OPTIONS};
use crate::core::State;

/// A line shows this much of each argument or key. A limit on the whole line would let one argument hide the next.
const ARGUMENT_BYTES_MAX: usize = 256;

/// No command needs more arguments, but some accept repeated ones.
const ARGUMENTS_MAX: usize = 1027;

/// Whether a server command belongs in the trail. The list names the exceptions, so that a new admin command is audited.
fn is_audited(request: Request<'_>) -> bool {
    use SubcommandId::{AclDryrun, AclGetuser, AclList, AclLog, AclUsers, ClientList, ConfigGet};
    let only_reads = match request.subcommand() {
        Some(AclDryrun | AclGetuser | AclList | AclUsers | ClientList | ConfigGet) => true,
        Some(AclLog) => !is(request.arg(2), "RESET"),
        Some(_) => false,
        None => matches!(
            request.route.spec.id,
            CommandId::Lastsave | CommandId::Nodes | CommandId::Replicas | CommandId::Role
        ),
    };
    request.route.categories().contains(Categories::ADMIN) && !only_reads
}

fn actor(client: &Client) -> Actor {
    Actor {
        user: client.login.user_name(),
        address: client.address,
    }
}

/// Whether the client calls itself idemctl. Any client can, and only causes more lines about itself.
pub(super) fn is_tool(client: &Client) -> bool {
    client.state.borrow().name == TOOL_NAME
}

/// What a line needs to know from before its command, which can change the users, and remove its own.
pub(super) struct Before {
    actor: Actor,
    /// Only for ACL LOAD, whose arguments do not say what it changes.
    users: Option<Users>,
}

impl Before {
    /// `None` for a command that has no line.
    pub(super) fn of(request: Request<'_>, context: &Context<'_>) -> Option<Before> {
        let is_load = request.subcommand() == Some(SubcommandId::AclLoad);
        is_audited(request).then(|| Before {
            actor: actor(context.client),
            users: is_load.then(|| context.state.acl.users.clone()),
        })
    }
}

/// Logs a server command that was accepted. One that replies later, such as FAILOVER, can still fail.
pub(super) fn log_command(before: &Before, request: Request<'_>, context: &mut Context<'_>) {
    let State { audit, acl, .. } = &mut *context.state;
    if request.route.spec.id == CommandId::Idemrepl {
        return audit.write(&before.actor, Action::LINK, || "all data".to_owned());
    }
    let action = Action {
        name: request.route.full_name(),
        effect: "an admin command was accepted",
        db: None,
        is_limited: false,
    };
    let object = || match &before.users {
        Some(old) => escape(acl.users.changed_since(old).join(" ").as_bytes()),
        None => arguments(request),
    };
    audit.write(&before.actor, action, object);
}

/// Logs a write that the engine has reported.
pub(super) fn log_write(write: AuditedWrite<'_>, context: &mut Context<'_>) {
    let effect = match (write.key, write.request.subcommand()) {
        (None, _) if write.destroyed > 0 => "a flush has destroyed operations",
        (None, _) => "an admin command was accepted",
        _ if write.destroyed > 0 => "an operation was destroyed",
        (_, Some(SubcommandId::IdemAbort)) if write.is_resolution => "an abandoned operation was aborted",
        (_, Some(SubcommandId::IdemComplete)) if write.is_resolution => {
            "an abandoned operation was completed"
        }
        (_, Some(SubcommandId::IdemAbort | SubcommandId::IdemComplete)) => {
            "an operation was resolved by force"
        }
        _ => "an operation was written",
    };
    // An application lacks NODES, so the connection's name alone cannot lift the limit.
    let client = context.client;
    let is_bulk_tool = is_tool(client) && client.login.user().is_some_and(|user| user.may_resolve_in_bulk());
    let action = Action {
        name: write.request.route.full_name(),
        effect,
        db: Some(write.db),
        is_limited: write.key.is_some() && !is_bulk_tool,
    };
    let object = || write.key.map_or_else(|| arguments(write.request), excerpt);
    context.state.audit.write(&actor(client), action, object);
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

/// Whether an argument may be a password. The trail has only accepted calls, so each password is in a known place. ACL SETUSER
/// must show which rights a user has got, but a call that lacks the user's name has its password in that place.
fn is_secret(request: Request<'_>, index: usize) -> bool {
    match request.subcommand() {
        Some(SubcommandId::AclSetuser) => {
            matches!(request.arg(index), [b'>' | b'<' | b'#' | b'!', ..])
        }
        Some(SubcommandId::ConfigSet) => {
            let is_value = index % 2 == 1;
            let mut secrets = OPTIONS.iter().filter(|row| row.kind == Kind::Secret);
            is_value && secrets.any(|row| is(request.arg(index - 1), row.name))
        }
        _ => false,
    }
}

fn excerpt(bytes: &[u8]) -> String {
    match bytes.split_at_checked(ARGUMENT_BYTES_MAX) {
        Some((start, [_, ..])) => escape(start) + "…",
        _ => escape(bytes),
    }
}
