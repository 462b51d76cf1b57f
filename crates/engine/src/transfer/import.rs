//! Translates a source's records to the target's clock.

use idem_protocol::idem::{IdemRecord, IdemState};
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
    let shift_hold = |idem: &mut IdemRecord<'_>| {
        if let IdemState::Held { until_ms } = &mut idem.state {
            // An abandoned operation must not look pending again.
            let latest = if *until_ms <= sent.get() {
                now.get()
            } else {
                u64::MAX
            };
            *until_ms = shift(*until_ms).min(latest);
        }
    };
    let deadline = match &mut record {
        Record::Delete { .. } => return Some(record),
        Record::HashPut { deadline, .. } => deadline,
        Record::IdempotencyPut { deadline, record, .. } => {
            shift_hold(record);
            deadline
        }
        Record::StringPut { deadline, value, .. } => {
            scratch.clear();
            if let Some(mut limit) = LimitRecord::decode(value) {
                limit.start_ms = UnixMs::new(shift(limit.start_ms)).get();
                scratch.extend(limit.encode());
                *value = scratch;
            } else if let Ok(mut idem) = IdemRecord::decode_stored(value) {
                shift_hold(&mut idem);
                idem.encode(scratch);
                *value = scratch;
            }
            deadline
        }
        _ => return None,
    };
    if deadline.is_some() {
        // PEXPIREAT accepts deadlines up to this bound, and PEXPIRETIME returns them.
        *deadline = Deadline::at(shift(deadline.get()).min(i64::MAX.unsigned_abs()));
    }
    Some(record)
}
