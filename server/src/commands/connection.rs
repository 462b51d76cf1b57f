//! `AUTH`, `DEPLOYMENT`, `HELLO`, `QUIT` and `RESET`.

use idem_engine::request::excerpt;
use idem_engine::{Request, Session};
use idem_protocol::command::args::{is, parse_i64};
use idem_protocol::command::errors;
use idem_protocol::resp::Protocol;
use idem_protocol::resp::encode::Reply;

use super::access::log_in;
use super::client::parse_name;
use super::context::Context;
use super::reply::{CommandResult, int};
use crate::acl::DEFAULT_USER;
use crate::clients::LOGIN_LIMITS;
use crate::core::ServerAction;
use crate::core::figures::{REDIS_VERSION, SERVER_NAME};
use crate::pubsub::Subscriber;

const NO_PASSWORD: &str = "ERR AUTH <password> called without any password configured for the default user. Are you sure \
                           your configuration is correct?";

const HELLO_NEEDS_LOGIN: &str = "NOAUTH HELLO must be called with the client already authenticated, otherwise the HELLO \
                                 <proto> AUTH <user> <pass> option can be used to authenticate the client and select the \
                                 RESP protocol version at the same time";

const NO_DEPLOYMENT: &str =
    "CLUSTERDOWN This node belongs to no deployment yet; run idemctl status for the next step";

pub(super) fn deployment<'a>(context: &Context<'_>) -> CommandResult<'a> {
    let id = context.state.deployment().ok_or(NO_DEPLOYMENT)?;
    Ok(Reply::Owned(id.to_string().into_bytes()))
}

fn check_size(request: Request<'_>) -> Result<(), String> {
    let words_max = LOGIN_LIMITS.array_count;
    let bytes_max = LOGIN_LIMITS.bulk_bytes;
    if request.args.len() > words_max || request.args.iter().any(|word| word.len() > bytes_max) {
        return Err(format!(
            "ERR syntax error: a login has at most {words_max} words of {bytes_max} bytes"
        ));
    }
    Ok(())
}

/// `AUTH [user] password`.
pub(super) fn auth<'a>(
    request: Request<'a>,
    context: &mut Context<'_>,
    session: &Session,
) -> CommandResult<'a> {
    check_size(request)?;
    let (name, password) = match request.args.len() {
        2 if context.state.acl.users.automatic().is_some() => return Err(NO_PASSWORD.into()),
        2 => (DEFAULT_USER.as_bytes(), request.arg(1)),
        3 => (request.arg(1), request.arg(2)),
        _ => return Err(errors::syntax()),
    };
    log_in(name, password, request, context, session)?;
    Ok(Reply::Ok)
}

pub(super) fn quit<'a>(context: &mut Context<'_>) -> CommandResult<'a> {
    context.defer(ServerAction::Close);
    Ok(Reply::Ok)
}

/// Resets the client's state, except for its library name and version. The caller has already reset the session.
pub(super) fn reset<'a>(context: &mut Context<'_>) -> CommandResult<'a> {
    let mut state = context.client.state.borrow_mut();
    state.name.clear();
    state.reads_from_replica = false;
    state.subscriber = Subscriber::default();
    context.state.log_in_automatically(context.client);
    Ok(Reply::Simple("RESET"))
}

/// `HELLO [version [AUTH user password] [SETNAME name]]`. The reply already uses the new protocol.
pub(super) fn hello<'a>(
    request: Request<'a>,
    context: &mut Context<'_>,
    session: &mut Session,
    is_replica: bool,
) -> CommandResult<'a> {
    check_size(request)?;
    let client = context.client;
    let mut protocol = session.protocol;
    if let Some(version) = request.args.get(1) {
        protocol = match parse_i64(version) {
            Some(2) => Protocol::Resp2,
            Some(3) => Protocol::Resp3,
            Some(_) => return Err("NOPROTO unsupported protocol version".into()),
            None => return Err("ERR Protocol version is not an integer or out of range".into()),
        };
    }
    let mut name = None;
    let mut login = None;
    let mut at = 2;
    while let Some(word) = request.args.get(at) {
        let left = request.args.len() - at - 1;
        if is(word, "AUTH") && left >= 2 {
            login = Some((request.arg(at + 1), request.arg(at + 2)));
            at += 3;
        } else if is(word, "SETNAME") && left >= 1 {
            name = Some(parse_name(request.arg(at + 1), "Client names")?);
            at += 2;
        } else {
            return Err(format!("ERR Syntax error in HELLO option '{}'", excerpt(word)).into());
        }
    }
    if let Some((user, password)) = login {
        log_in(user, password, request, context, session)?;
    } else if client.login.user().is_none() {
        return Err(HELLO_NEEDS_LOGIN.into());
    }
    session.protocol = protocol;
    if let Some(name) = name {
        client.state.borrow_mut().name = name;
    }
    let fields = [
        ("server", Reply::text(SERVER_NAME)),
        ("version", Reply::text(REDIS_VERSION)),
        ("proto", Reply::Int(protocol.number())),
        ("id", int(client.id)),
        ("mode", Reply::text(context.state.config.options().redis_mode())),
        ("role", Reply::text(if is_replica { "replica" } else { "master" })),
        ("modules", Reply::Array(Vec::new())),
    ];
    Ok(Reply::fields(fields))
}
