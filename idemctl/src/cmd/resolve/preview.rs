//! Describes the operations that `resolve --prefix` has selected, before the operator confirms the change.

use super::names::Names;
use crate::operation::{Operation, db_flag};
use crate::output::{counted, duration, key_word, time};

const KEYS_SHOWN: usize = 5;

/// The lines of the preview. `operations` must not be empty.
pub(super) fn preview(operations: &[Operation], may_abort: bool) -> Vec<String> {
    let count = |is_counted: fn(&Operation) -> bool| {
        operations
            .iter()
            .filter(|operation| is_counted(operation))
            .count()
    };
    let mut lines = vec![format!(
        "selected {}",
        counted(operations.len() as u64, "abandoned operation")
    )];
    lines.extend(Names::of(operations).preview());
    let creations = operations
        .iter()
        .filter_map(|operation| operation.record.created_ms.zip(operation.age_ms()));
    if let Some((oldest, newest)) = creations.clone().min().zip(creations.max()) {
        let [oldest, newest] = [oldest, newest]
            .map(|(created_ms, age_ms)| format!("{} ({} ago)", time(created_ms), duration(age_ms)));
        lines.push(format!("created from {oldest} to {newest}"));
    }
    // An attempt can be much later than the creation of its operation. A provider's statement must cover the attempts.
    let hold_ends = operations
        .iter()
        .filter_map(|operation| operation.record.hold_until_ms);
    lines.extend(
        hold_ends
            .max()
            .map(|ms| format!("the last hold ended at {}", time(ms))),
    );
    let remarks = [
        (
            count(|operation| operation.record.created_ms.is_none()),
            "begun without KEEP, so without a creation time",
        ),
        (
            count(Operation::is_forgotten),
            "whose record may be lost, so possibly completed already",
        ),
        (
            count(Operation::may_be_forgotten_again) * usize::from(may_abort),
            "from before the horizon, so after an abort the next retry may be abandoned once more",
        ),
    ];
    let remarks = remarks.into_iter().filter(|(count, _)| *count > 0);
    lines.extend(remarks.map(|(count, remark)| format!("{count} {remark}")));
    let keys = operations
        .iter()
        .take(KEYS_SHOWN)
        .map(|operation| key_word(&operation.key) + &db_flag(operation.db));
    let more = if operations.len() > KEYS_SHOWN {
        ", …"
    } else {
        ""
    };
    lines.push(format!("keys: {}{more}", Vec::from_iter(keys).join(", ")));
    lines
}
