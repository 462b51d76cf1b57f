//! `LATENCY LATEST`, `HISTORY` and `RESET`.

use idem_engine::Request;
use idem_protocol::command::{SubcommandId, errors};
use idem_protocol::resp::Args;
use idem_protocol::resp::encode::Reply;

use super::reply::{CommandResult, int};
use crate::stats::latency::{Latency, LatencyEvent, Series};

pub(super) fn execute<'a>(request: Request<'a>, latency: &mut Latency) -> CommandResult<'a> {
    match request.subcommand() {
        Some(SubcommandId::LatencyHistory) => {
            let series = LatencyEvent::by_name(request.arg(2), false).and_then(|event| latency.series(event));
            let samples = series.into_iter().flat_map(Series::samples);
            let rows = samples.map(|sample| Reply::Array(vec![int(sample.seconds), int(sample.ms)]));
            Ok(Reply::Array(rows.collect()))
        }
        Some(SubcommandId::LatencyLatest) => {
            let rows = LatencyEvent::ALL
                .into_iter()
                .filter_map(|event| latest(event, latency.series(event)?));
            Ok(Reply::Array(rows.collect()))
        }
        Some(SubcommandId::LatencyReset) => Ok(Reply::Int(reset(request.args.tail(2), latency))),
        _ => Err(errors::syntax()),
    }
}

fn latest<'a>(event: LatencyEvent, series: &Series) -> Option<Reply<'a>> {
    let last = series.latest()?;
    Some(Reply::Array(vec![
        Reply::text(event.name()),
        int(last.seconds),
        int(last.ms),
        int(series.worst_ms()),
    ]))
}

/// Clears the named events, or all without names. Returns how many had samples.
fn reset(names: Args<'_>, latency: &mut Latency) -> i64 {
    let mut cleared = 0;
    for event in LatencyEvent::ALL {
        let is_event = |name| LatencyEvent::by_name(name, true) == Some(event);
        if latency.series(event).is_some() && (names.is_empty() || names.iter().any(is_event)) {
            latency.reset(event);
            cleared += 1;
        }
    }
    cleared
}
