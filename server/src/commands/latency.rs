//! `LATENCY`: slow moments of the server ([`latency`](crate::latency)).

use idem_protocol::command::{SubcommandId, docs};
use idem_protocol::resp::encode::Reply;

use super::introspect::shorten;
use super::{Call, Decided, View, count};
use crate::decision::Decision;
use crate::deed::Deed;
use crate::latency::{LatencyEvent, Sample, Series};

pub(super) fn decide<'c: 'k, 'k>(call: Call<'c>, view: &View<'k>) -> Decided<'c, 'k> {
    let kept = |event| kept(view, event);
    Ok(Decision::reply(match call.subcommand() {
        Some(SubcommandId::LatencyHistory) => {
            let series = LatencyEvent::by_name(call.arg(2), false).and_then(kept);
            Reply::Array(series.map_or_else(Vec::new, |series| series.samples().map(sample).collect()))
        }
        Some(SubcommandId::LatencyLatest) => {
            let all = LatencyEvent::ALL.into_iter();
            Reply::Array(all.filter_map(|event| latest(event, kept(event)?)).collect())
        }
        Some(SubcommandId::LatencyReset) => {
            let mut named: Vec<LatencyEvent> = if call.args.len() == 2 {
                LatencyEvent::ALL.into()
            } else {
                let names = call.args.tail(2);
                LatencyEvent::ALL
                    .into_iter()
                    .filter(|event| {
                        names
                            .iter()
                            .any(|name| LatencyEvent::by_name(name, true) == Some(*event))
                    })
                    .collect()
            };
            named.retain(|event| kept(*event).is_some());
            let reply = Reply::Int(count(named.len()));
            return Ok(Decision::deed(Deed::ResetLatency(named), reply));
        }
        _ => shorten(docs::help_reply(call.route.spec)),
    }))
}

/// What is kept of a kind, without what a transaction has asked to be forgotten before this.
fn kept<'k>(view: &View<'k>, event: LatencyEvent) -> Option<&'k Series> {
    let forgets = |deed: &Deed| matches!(deed, Deed::ResetLatency(events) if events.contains(&event));
    if view.deeds().iter().any(forgets) {
        return None;
    }
    view.monitoring().latency().series(event)
}

fn number<'k>(number: u64) -> Reply<'k> {
    Reply::Int(i64::try_from(number).unwrap_or(i64::MAX))
}

fn sample<'k>(sample: Sample) -> Reply<'k> {
    Reply::Array(vec![number(sample.seconds), number(sample.ms)])
}

fn latest<'k>(event: LatencyEvent, series: &Series) -> Option<Reply<'k>> {
    let last = series.latest()?;
    Some(Reply::Array(vec![
        Reply::text(event.name()),
        number(last.seconds),
        number(last.ms),
        number(series.worst_ms()),
    ]))
}
