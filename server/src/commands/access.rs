//! Applies the users to connections: the login, the check of each command, and the effects of a changed user.

use std::rc::Rc;

use idem_engine::{Request, Session};
use idem_protocol::command::args::is;
use idem_protocol::command::errors::{MAX_CLIENTS, Text};
use idem_protocol::command::{CommandId, Flags};

use super::client_list::describe;
use super::context::Context;
use crate::acl::{Denial, Reason, User};
use crate::clients::{Client, DropReason, Login};
use crate::core::{ServerAction, State};
use crate::pubsub::Topic;

/// The moment of a check.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Moment {
    /// Before the command runs or is queued.
    Arrival,
    /// Before EXEC runs the queued command.
    Exec,
}

/// Checks that the client may run `request`. The error depends on no data and on no role.
#[inline]
pub(super) fn check(
    request: Request<'_>,
    context: &mut Context<'_>,
    session: &Session,
    moment: Moment,
) -> Result<(), Text> {
    if context.client.login.is_unrestricted() {
        return Ok(());
    }
    check_restricted(request, context, session, moment)
}

#[inline(never)]
fn check_restricted(
    request: Request<'_>,
    context: &mut Context<'_>,
    session: &Session,
    moment: Moment,
) -> Result<(), Text> {
    let login = &context.client.login;
    if login.is_guest() && !is_for_guests(request, login) {
        return Err(refuse(context));
    }
    if request.route.flags().contains(Flags::NO_AUTH) {
        return Ok(());
    }
    let user = context
        .client
        .login
        .user()
        .ok_or("NOAUTH Authentication required.")?;
    let Err(denial) = user.check(request.route, request.args) else {
        return Ok(());
    };
    record(denial, user.name().as_bytes(), request, context, session, moment);
    Err(match (moment, denial.reason) {
        (Moment::Arrival, Reason::Command) => format!("NOPERM {}", denial.describe(user.name())),
        (Moment::Arrival, reason) => format!("NOPERM No permissions to access a {}", reason.name()),
        (Moment::Exec, reason) => format!(
            "NOPERM ACLs rules changed between the moment the transaction was accumulated and the EXEC call. This \
             command is no longer allowed for the following reason: no permission to {}",
            match reason {
                Reason::Auth | Reason::Command => "execute the command or subcommand",
                Reason::Key => "touch the specified keys",
                Reason::Channel => "access one of the channels used as arguments",
            }
        ),
    }
    .into())
}

/// Whether a guest may send the command: a login, the start of a link, or a command that finds or ends a leak of connections.
///
/// PING is refused, so that a health check notices the limit. `redis-cli` begins with COMMAND.
fn is_for_guests(request: Request<'_>, login: &Login) -> bool {
    use CommandId::{Auth, Client, Command, Config, Hello, Idemrepl, Info};
    match request.route.spec.id {
        Auth => true,
        Hello => request.args.iter().any(|word| is(word, "AUTH")),
        Idemrepl | Info | Client | Config | Command => !login.is_required(),
        _ => false,
    }
}

/// Closes a client above `maxclients`, and returns its last reply.
#[cold]
fn refuse(context: &mut Context<'_>) -> Text {
    context.state.note_refused(context.client.address);
    context.defer(ServerAction::Close);
    MAX_CLIENTS.into()
}

fn record(
    denial: Denial<'_>,
    user: &[u8],
    request: Request<'_>,
    context: &mut Context<'_>,
    session: &Session,
    moment: Moment,
) {
    let client = describe(context.client, session, Some(request.route.full_name()));
    let in_transaction = moment == Moment::Exec || session.queued().is_some();
    let denials = &mut context.state.acl.denials;
    denials.record(denial, user, in_transaction, client, request.now);
}

/// Logs the client in. After a failure, the client keeps its user.
pub(super) fn log_in(
    name: &[u8],
    password: &[u8],
    request: Request<'_>,
    context: &mut Context<'_>,
    session: &Session,
) -> Result<(), Text> {
    let Some(user) = context.state.acl.users.authenticate(name, password) else {
        let denial = Denial {
            reason: Reason::Auth,
            object: request.args.name(),
        };
        record(denial, name, request, context, session, Moment::Arrival);
        context.state.client_log.login_failed(context.client.address);
        return Err("WRONGPASS invalid username-password pair or user is disabled.".into());
    };
    // An application gets the error at once, while its library is still connecting.
    if context.client.login.is_reserved() && !user.may_configure() && !user.may_link() {
        return Err(refuse(context));
    }
    assign(context.client, Some(user), context.state, Some(context.client));
    Ok(())
}

/// Gives every client and link the current version of its user.
pub(super) fn users_changed(context: &mut Context<'_>) {
    update_clients(context.state, Some(context.client));
    context.defer(ServerAction::CloseLinks(None));
}

/// Gives every client the current version of its user. `caller` has sent the command that changed the users.
pub(crate) fn update_clients(state: &mut State, caller: Option<&Client>) {
    let users = &state.acl.users;
    let outdated = state.clients.active(None).filter_map(|client| {
        let old = client.login.user()?;
        let new = users.get(old.name().as_bytes()).filter(|new| new.is_enabled());
        if new.is_some_and(|new| Rc::ptr_eq(new, &old)) {
            return None;
        }
        Some((Rc::clone(state.clients.get(client.id)?), new.cloned()))
    });
    for (client, user) in outdated.collect::<Vec<_>>() {
        assign(&client, user, state, caller);
    }
}

/// Sets a client's user. Closes the connection if the user is gone or may not hold the client's subscriptions.
fn assign(client: &Client, user: Option<Rc<User>>, state: &mut State, caller: Option<&Client>) {
    let may_stay = user.as_ref().is_some_and(|user| {
        [Topic::Channel, Topic::Pattern].into_iter().all(|topic| {
            let state = client.state.borrow();
            let mut names = state.subscriber.names(topic);
            names.all(|name| user.may_use(topic == Topic::Pattern, name))
        })
    });
    state.clients.set_user(client, user);
    if may_stay {
        return;
    }
    if caller.is_some_and(|caller| caller.id == client.id) {
        // The caller receives its reply first. A closing connection sends no further messages.
        state.actions.push(ServerAction::Close);
    } else {
        client.disconnect(DropReason::Revoked);
    }
}
