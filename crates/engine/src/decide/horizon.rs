//! `HORIZON [SET age_ms | DOWNSINCE age_ms | RAISE unix_ms | CLEAR]`.

use idem_protocol::UnixMs;
use idem_protocol::command::SubcommandId;
use idem_protocol::command::errors::{self, Text};
use idem_protocol::horizon::{Horizon, HorizonCause, NotLowered};
use idem_protocol::resp::encode::Reply;
use idem_protocol::wal::Record;

use super::call::{Call, Decided};
use crate::decision::Decision;
use crate::view::View;

pub(super) fn decide<'c: 'k, 'k>(call: Call<'c>, view: &mut View<'k>) -> Decided<'c, 'k> {
    let now = view.now();
    let past = || {
        call.age_ms(2)
            .map(|age_ms| UnixMs::new(now.get().saturating_sub(age_ms)))
    };
    Ok(match call.subcommand() {
        None => Decision::reply(age(call, view)),
        Some(SubcommandId::HorizonSet) => put(Some(Horizon::fixed(past()?, HorizonCause::Operator))),
        Some(SubcommandId::HorizonClear) => put(None),
        Some(SubcommandId::HorizonDownSince) => {
            let down_since = past()?;
            let old = view.horizon();
            let new = old.map(|old| lower(old, down_since)).transpose()?;
            put_if_changed(old, new)
        }
        Some(SubcommandId::HorizonRaise) => {
            let time = UnixMs::new(call.positive(2, "unix_ms", UnixMs::MAX.get())?);
            let raised = Horizon::fixed(time.min(now), HorizonCause::Merge);
            let old = view.horizon();
            put_if_changed(old, Some(old.map_or(raised, |old| old.join(raised))))
        }
        // The server answers HELP.
        Some(_) => return Err(errors::syntax()),
    })
}

fn put<'c, 'k>(horizon: Option<Horizon>) -> Decision<'c, 'k> {
    Decision::record(0, Record::Horizon(horizon), Reply::Ok)
}

fn put_if_changed<'c, 'k>(old: Option<Horizon>, new: Option<Horizon>) -> Decision<'c, 'k> {
    if new == old {
        Decision::reply(Reply::Ok)
    } else {
        put(new)
    }
}

fn lower(horizon: Horizon, down_since: UnixMs) -> Result<Horizon, Text> {
    horizon.lowered(down_since).map_err(|refusal| {
        let reason = match refusal {
            NotLowered::NoOutage => "it does not mark an outage with a known last record".to_owned(),
            NotLowered::StillServed(survived) => format!(
                "the server still wrote a record {} ms after that time",
                survived.get() - down_since.get()
            ),
        };
        format!(
            "ERR the horizon ({}) was not lowered: {reason}",
            horizon.cause.word()
        )
        .into()
    })
}

fn age<'k>(call: Call<'_>, view: &mut View<'_>) -> Reply<'k> {
    // The view's time is that of the log on a replica, and while the log is full.
    let now = call.clock.max(view.now());
    view.horizon().map_or(Reply::Null, |horizon| {
        Reply::Int(now.get().saturating_sub(horizon.time.get()).cast_signed())
    })
}
