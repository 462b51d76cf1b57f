//! `DEBUG SLEEP seconds` blocks the server, for testing client timeouts and monitoring.
//!
//! It requires `enable-debug-command`, because one client can stop all other clients with it.

use std::time::Duration;

use idem_engine::Request;
use idem_protocol::command::args::is;
use idem_protocol::command::errors::Text;
use idem_protocol::resp::encode::Reply;

use super::context::Context;
use super::reply::{CommandResult, unknown_arguments};
use crate::core::ServerAction;

/// Half of the 60-second client timeouts, so that one sleep drops no client.
const SLEEP_SECONDS_MAX: f64 = 30.0;

const REFUSED: &str =
    "ERR DEBUG command not allowed. Restart the server with the option enable-debug-command.";

const HELP: [&str; 5] = [
    "DEBUG <subcommand> [<arg> [value] [opt] ...]. Subcommands are:",
    "SLEEP seconds",
    "    Stops the server for all clients, for 0 to 30 seconds; fractions are allowed.",
    "HELP",
    "    Lists the subcommands of DEBUG.",
];

pub(super) fn execute<'a>(request: Request<'a>, context: &mut Context<'_>) -> CommandResult<'a> {
    if !context.state.config.options().enable_debug_command {
        return Err(REFUSED.into());
    }
    match (request.args.len(), request.arg(1)) {
        (3, word) if is(word, "SLEEP") => {
            context.defer(ServerAction::Sleep(duration(request.arg(2))?));
            Ok(Reply::Ok)
        }
        (2, word) if is(word, "HELP") => Ok(Reply::Array(HELP.map(Reply::text).into())),
        _ => Err(unknown_arguments(request)),
    }
}

fn duration(seconds: &[u8]) -> Result<Duration, Text> {
    let seconds: f64 = std::str::from_utf8(seconds)
        .ok()
        .and_then(|text| text.parse().ok())
        .ok_or("ERR value is not a valid float")?;
    if !(0.0..=SLEEP_SECONDS_MAX).contains(&seconds) {
        return Err(format!("ERR DEBUG SLEEP takes 0 to {SLEEP_SECONDS_MAX} seconds").into());
    }
    Ok(Duration::from_secs_f64(seconds))
}
