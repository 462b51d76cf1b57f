//! Translates a source's records to the target's clock.

use idem_protocol::horizon::Horizon;
use idem_protocol::idem::{IdemRecord, IdemState, Kept, Origin};
use idem_protocol::limit::LimitRecord;
use idem_protocol::wal::Record;
use idem_protocol::{Deadline, UnixMs};

/// `record` with its times moved from the source's clock to the target's, or `None` if no source sends such a record.
///
/// The source read `sent` before the target read `now`. The batch's time in transit therefore only extends a deadline.
pub(crate) fn shifted<'a>(
    mut record: Record<'a>,
    sent: UnixMs,
    now: UnixMs,
    scratch: &'a mut Vec<u8>,
) -> Option<Record<'a>> {
    // Both clocks round down, which can hide up to a millisecond.
    let shift = |ms: u64| ms.saturating_add(now.get() + 1).saturating_sub(sent.get()).max(1);
    // An abandoned operation must not look pending again, and no past event may move into the future.
    let shift_event = |ms: u64| match ms <= sent.get() {
        true => shift(ms).min(now.get()),
        false => shift(ms),
    };
    let shift_past = |time: UnixMs| UnixMs::new(shift(time.get())).min(now);
    let shift_origin = |origin: Origin| Origin {
        begun_ms: shift(origin.begun_ms).min(now.get()),
        created_ms: shift(origin.created_ms).min(now.get()),
    };
    let shift_state = |idem: &mut IdemRecord<'_>| {
        idem.state = match idem.state {
            IdemState::Held { until_ms } => IdemState::Held {
                until_ms: shift_event(until_ms),
            },
            IdemState::Kept(kept) => IdemState::Kept(Kept {
                hold_until_ms: shift_event(kept.hold_until_ms),
                origin: shift_origin(kept.origin),
                ..kept
            }),
            IdemState::Released(origin) => IdemState::Released(shift_origin(origin)),
            IdemState::Pending | IdemState::Completed | IdemState::Aborted => idem.state,
        };
    };
    let deadline = match &mut record {
        Record::Delete { .. } | Record::Horizon(None) => return Some(record),
        Record::Horizon(Some(horizon)) => {
            horizon.time = shift_past(horizon.time);
            horizon.survived = horizon.survived.map(shift_past);
            return Some(record);
        }
        Record::HashPut { deadline, .. } => deadline,
        Record::IdempotencyPut { deadline, record, .. } => {
            shift_state(record);
            deadline
        }
        Record::StringPut { deadline, value, .. } => {
            scratch.clear();
            if let Some(mut limit) = LimitRecord::decode(value) {
                limit.start_ms = UnixMs::new(shift(limit.start_ms)).get();
                scratch.extend(limit.encode());
                *value = scratch;
            } else if let Ok(mut idem) = IdemRecord::decode_stored(value) {
                shift_state(&mut idem);
                idem.encode(scratch);
                *value = scratch;
            }
            deadline
        }
        _ => return None,
    };
    if deadline.is_some() && *deadline != Deadline::KEPT {
        // PEXPIREAT accepts deadlines up to this bound, and PEXPIRETIME returns them.
        *deadline = Deadline::at(shift(deadline.get()).min(i64::MAX.unsigned_abs()));
    }
    Some(record)
}

/// The horizon of a target after a move. A target without slots has served no client, so its own horizon means nothing.
pub(crate) fn merged_horizon(
    source: Option<Horizon>,
    target: Option<Horizon>,
    has_slots: bool,
) -> Option<Horizon> {
    let target = target.filter(|_| has_slots);
    target.into_iter().chain(source).reduce(Horizon::join)
}
