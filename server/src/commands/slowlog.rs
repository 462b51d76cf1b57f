//! `SLOWLOG GET`, `LEN` and `RESET`.

use idem_engine::Request;
use idem_engine::request::count;
use idem_protocol::command::SubcommandId;
use idem_protocol::command::args::parse_i64_in;
use idem_protocol::command::errors::{self, Text};
use idem_protocol::resp::encode::Reply;

use super::reply::{CommandResult, int, unknown_arguments};
use crate::stats::slowlog::{SlowCommand, SlowLog};

const COUNT_DEFAULT: usize = 10;

pub(super) fn execute<'a>(request: Request<'a>, log: &'a mut SlowLog) -> CommandResult<'a> {
    match request.subcommand() {
        Some(SubcommandId::SlowlogGet) => Ok(Reply::Array(
            log.iter().take(parse_count(request)?).map(entry).collect(),
        )),
        Some(SubcommandId::SlowlogLen) => Ok(Reply::Int(count(log.len()))),
        Some(SubcommandId::SlowlogReset) => {
            log.clear();
            Ok(Reply::Ok)
        }
        _ => Err(errors::syntax()),
    }
}

/// A count of -1 means all entries.
fn parse_count(request: Request<'_>) -> Result<usize, Text> {
    match request.args.len() {
        2 => Ok(COUNT_DEFAULT),
        3 => parse_i64_in(request.arg(2), -1..=i64::MAX)
            .map(|count| usize::try_from(count).unwrap_or(usize::MAX))
            .ok_or("ERR count should be greater than or equal to -1".into()),
        _ => Err(unknown_arguments(request)),
    }
}

fn entry(entry: &SlowCommand) -> Reply<'_> {
    let args = entry.args.iter().map(|arg| Reply::Bulk(arg)).collect();
    Reply::Array(vec![
        int(entry.id),
        int(entry.seconds),
        int(entry.usec),
        Reply::Array(args),
        Reply::text(&entry.address),
        Reply::Bulk(&entry.name),
    ])
}
