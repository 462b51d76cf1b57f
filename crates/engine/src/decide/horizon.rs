//! `HORIZON [SET age_ms | CLEAR]`.

use idem_protocol::UnixMs;
use idem_protocol::command::{SubcommandId, errors};
use idem_protocol::horizon::{Horizon, HorizonCause};
use idem_protocol::resp::encode::Reply;
use idem_protocol::wal::Record;

use super::call::{Call, Decided};
use crate::decision::Decision;
use crate::view::View;

pub(super) fn decide<'c: 'k, 'k>(call: Call<'c>, view: &mut View<'k>) -> Decided<'c, 'k> {
    let horizon = match call.subcommand() {
        None => return Ok(Decision::reply(age(call, view))),
        Some(SubcommandId::HorizonSet) => Some(Horizon {
            time: UnixMs::new(view.now().get().saturating_sub(call.age_ms(2)?)),
            cause: HorizonCause::Operator,
        }),
        Some(SubcommandId::HorizonClear) => None,
        // The server answers HELP.
        Some(_) => return Err(errors::syntax()),
    };
    Ok(Decision::record(0, Record::Horizon(horizon), Reply::Ok))
}

fn age<'k>(call: Call<'_>, view: &mut View<'_>) -> Reply<'k> {
    // The view's time is that of the log on a replica, and while the log is full.
    let now = call.clock.max(view.now());
    view.horizon().map_or(Reply::Null, |horizon| {
        Reply::Int(now.get().saturating_sub(horizon.get()).cast_signed())
    })
}
