//! `CLIENT`. [`client_list`] implements LIST, INFO and KILL.

use idem_engine::request::excerpt;
use idem_engine::{Request, Session};
use idem_protocol::UnixMs;
use idem_protocol::command::SubcommandId;
use idem_protocol::command::args::{is, parse_i64};
use idem_protocol::command::errors::{self, Text};
use idem_protocol::resp::encode::Reply;

use super::client_list;
use super::context::Context;
use super::reply::{CommandResult, int};
use crate::clients::{ClientState, Wait};

/// Maximum length of a client name, library name or library version. Unlike in Redis, their memory is bounded.
const NAME_BYTES_MAX: usize = 1024;

pub(super) fn execute<'a>(
    request: Request<'a>,
    context: &mut Context<'_>,
    session: &Session,
) -> CommandResult<'a> {
    let client = context.client;
    match request.subcommand().ok_or_else(errors::syntax)? {
        SubcommandId::ClientGetname => return Ok(get_name(&client.state.borrow())),
        SubcommandId::ClientId => return Ok(int(client.id)),
        SubcommandId::ClientInfo => return Ok(client_list::info(request, client, session)),
        SubcommandId::ClientKill => return client_list::kill(request, context),
        SubcommandId::ClientList => return client_list::list(request, context, session),

        SubcommandId::ClientPause => pause(request, context)?,
        SubcommandId::ClientSetinfo => set_info(request, &mut client.state.borrow_mut())?,
        SubcommandId::ClientSetname => {
            client.state.borrow_mut().name = parse_name(request.arg(2), "Client names")?
        }
        SubcommandId::ClientUnpause => {
            context.state.pause.end();
            context.state.clients.waits.wake(Wait::Pause);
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
    // Redis's default is ALL, so the mode cannot be optional.
    if request.args.len() != 4 || !is(request.arg(3), "WRITE") {
        return Err("ERR only writes can be paused; use CLIENT PAUSE timeout WRITE".into());
    }
    let ms = parse_i64(request.arg(2)).ok_or("ERR timeout is not an integer or out of range")?;
    let ms = u64::try_from(ms).map_err(|_| "ERR timeout is negative")?;
    let until = request.now.get().saturating_add(ms);
    if until > UnixMs::MAX.get() {
        return Err("ERR timeout is out of range".into());
    }
    // Add a millisecond, because the current one may be almost over.
    let until = if ms == 0 { until } else { until + 1 };
    context.state.pause.begin(UnixMs::new(until));
    Ok(())
}
