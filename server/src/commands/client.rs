//! `CLIENT`. [`client_list`] implements LIST, INFO and KILL.
//!
//! Client-side caching is not supported: `TRACKING ON` fails, and the related subcommands report that it is off.

use idem_engine::request::excerpt;
use idem_engine::{Request, Session};
use idem_protocol::UnixMs;
use idem_protocol::command::SubcommandId;
use idem_protocol::command::args::{is, parse_i64};
use idem_protocol::command::errors::{self, Text};
use idem_protocol::resp::encode::Reply;

use super::client_list;
use super::context::Context;
use super::reply::{CommandResult, int, unknown_arguments};
use super::wait::parse_durability;
use crate::clients::{ClientState, Clients, PauseScope, ReplyMode};
use crate::core::ServerAction;

/// Maximum length of a client name, library name or library version. Unlike in Redis, their memory is bounded.
const NAME_BYTES_MAX: usize = 1024;

const NO_TRACKING: &str = "ERR client-side caching is not supported: CLIENT TRACKING can only be OFF";

const NO_CACHING: &str = "ERR CLIENT CACHING can be called only when the client is in tracking mode with OPTIN or OPTOUT \
                          mode enabled";

pub(super) fn execute<'a>(
    request: Request<'a>,
    context: &mut Context<'_>,
    session: &mut Session,
) -> CommandResult<'a> {
    let client = context.client;
    match request.subcommand().ok_or_else(errors::syntax)? {
        SubcommandId::ClientCaching => return Err(NO_CACHING.into()),
        SubcommandId::ClientGetname => return Ok(get_name(&client.state.borrow())),
        SubcommandId::ClientGetredir => return Ok(Reply::Int(-1)),
        SubcommandId::ClientId => return Ok(int(client.id)),
        SubcommandId::ClientInfo => return Ok(client_list::info(request, client, session)),
        SubcommandId::ClientKill => return client_list::kill(request, context),
        SubcommandId::ClientList => return client_list::list(request, context, session),
        SubcommandId::ClientTracking => return tracking(request, &context.state.clients),
        SubcommandId::ClientTrackinginfo => return Ok(tracking_info()),
        SubcommandId::ClientUnblock => return unblock(request),

        SubcommandId::ClientDurability => client.set_durability(parse_durability(request)?),
        SubcommandId::ClientNoEvict => context.state.clients.set_no_evict(client, is_on(request)?),
        SubcommandId::ClientNoTouch => session.no_touch = is_on(request)?,
        SubcommandId::ClientPause => pause(request, context)?,
        SubcommandId::ClientReply => set_reply_mode(request, &mut client.state.borrow_mut())?,
        SubcommandId::ClientSetinfo => set_info(request, &mut client.state.borrow_mut())?,
        SubcommandId::ClientSetname => {
            client.state.borrow_mut().name = parse_name(request.arg(2), "Client names")?
        }
        SubcommandId::ClientUnpause => {
            context.state.pause.end();
            context.defer(ServerAction::ResumeClients);
        }
        _ => return Err(errors::syntax()),
    }
    Ok(Reply::Ok)
}

/// Accepts only printable ASCII without spaces, because the name becomes a field of `CLIENT LIST`.
pub(super) fn parse_name(name: &[u8], what: &str) -> Result<String, Text> {
    if !name.iter().all(|byte| (b'!'..=b'~').contains(byte)) {
        return Err(format!("ERR {what} cannot contain spaces, newlines or special characters.").into());
    }
    if name.len() > NAME_BYTES_MAX {
        return Err(format!("ERR {what} cannot be longer than {NAME_BYTES_MAX} bytes.").into());
    }
    Ok(String::from_utf8_lossy(name).into_owned())
}

fn get_name<'a>(state: &ClientState) -> Reply<'a> {
    match state.name.as_str() {
        "" => Reply::Null,
        name => Reply::Owned(name.into()),
    }
}

fn is_on(request: Request<'_>) -> Result<bool, Text> {
    match request.arg(2) {
        word if is(word, "ON") => Ok(true),
        word if is(word, "OFF") => Ok(false),
        _ => Err(errors::syntax()),
    }
}

fn set_reply_mode(request: Request<'_>, state: &mut ClientState) -> Result<(), Text> {
    state.reply_mode = match request.arg(2) {
        word if is(word, "ON") => ReplyMode::On,
        word if is(word, "OFF") => ReplyMode::Off,
        word if is(word, "SKIP") && state.reply_mode == ReplyMode::Off => ReplyMode::Off,
        word if is(word, "SKIP") => ReplyMode::SkipTwo,
        _ => return Err(errors::syntax()),
    };
    Ok(())
}

fn set_info(request: Request<'_>, state: &mut ClientState) -> Result<(), Text> {
    let field = match request.arg(2) {
        word if is(word, "LIB-NAME") => &mut state.library_name,
        word if is(word, "LIB-VER") => &mut state.library_version,
        word => return Err(format!("ERR Unrecognized option '{}'", excerpt(word)).into()),
    };
    *field = parse_name(request.arg(3), &excerpt(request.arg(2)))?;
    Ok(())
}

fn pause(request: Request<'_>, context: &mut Context<'_>) -> Result<(), Text> {
    let scope = match (request.args.get(3), request.args.len()) {
        (None, _) => PauseScope::All,
        (Some(word), 4) if is(word, "ALL") => PauseScope::All,
        (Some(word), 4) if is(word, "WRITE") => PauseScope::Writes,
        (Some(_), 4) => return Err("ERR CLIENT PAUSE mode must be WRITE or ALL".into()),
        _ => return Err(unknown_arguments(request)),
    };
    let ms = parse_i64(request.arg(2)).ok_or("ERR timeout is not an integer or out of range")?;
    let ms = u64::try_from(ms).map_err(|_| "ERR timeout is negative")?;
    let until = request.now.get().saturating_add(ms);
    if until > UnixMs::MAX.get() {
        return Err("ERR timeout is out of range".into());
    }
    // Add a millisecond, because the current one may be almost over.
    let until = if ms == 0 { until } else { until + 1 };
    let until = UnixMs::new(until.min(UnixMs::MAX.get()));
    context.state.pause.begin(until, scope, request.now);
    context.defer(ServerAction::StartPauseTimer);
    Ok(())
}

/// Always returns 0: only `CLIENT KILL` can end a WAIT early.
fn unblock<'a>(request: Request<'a>) -> CommandResult<'a> {
    match (request.args.get(3), request.args.len()) {
        (None, _) => {}
        (Some(word), 4) if is(word, "TIMEOUT") || is(word, "ERROR") => {}
        (Some(_), 4) => return Err("ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR".into()),
        _ => return Err(unknown_arguments(request)),
    }
    parse_i64(request.arg(2)).ok_or_else(errors::not_an_integer)?;
    Ok(Reply::Int(0))
}

/// Validates the options first, so that syntax errors match those of Redis.
fn tracking<'a>(request: Request<'a>, clients: &Clients) -> CommandResult<'a> {
    let mut at = 3;
    while let Some(word) = request.args.get(at) {
        let has_more = request.args.len() > at + 1;
        if is(word, "REDIRECT") && has_more {
            let id = parse_i64(request.arg(at + 1)).ok_or_else(errors::not_an_integer)?;
            if !u64::try_from(id).is_ok_and(|id| clients.active(Some(id)).next().is_some()) {
                return Err("ERR The client ID you want redirect to does not exist".into());
            }
            at += 2;
        } else if is(word, "PREFIX") && has_more {
            at += 2;
        } else if ["BCAST", "OPTIN", "OPTOUT", "NOLOOP"]
            .iter()
            .any(|known| is(word, known))
        {
            at += 1;
        } else {
            return Err(errors::syntax());
        }
    }
    if is_on(request)? {
        return Err(NO_TRACKING.into());
    }
    Ok(Reply::Ok)
}

fn tracking_info<'a>() -> Reply<'a> {
    Reply::Map(vec![
        (Reply::text("flags"), Reply::Set(vec![Reply::text("off")])),
        (Reply::text("redirect"), Reply::Int(-1)),
        (Reply::text("prefixes"), Reply::Array(Vec::new())),
    ])
}
