//! The lines that a shard writes to the server's log.

use idem_protocol::shard::{Change, Ownership};

/// The log line for a record that this node has appended.
pub(super) fn describe(record: &Ownership, before: Option<&Ownership>) -> Option<String> {
    let change = record.change.name();
    let owned = record.owned.len();
    let open = record
        .open
        .as_ref()
        .or(before.and_then(|before| before.open.as_ref()));
    match (record.change, open) {
        (Change::Learned, _) => None,
        (Change::Created | Change::Adopted, _) | (_, None) => Some(format!(
            "slots {change}: this shard owns {owned} slots ({})",
            record.owned
        )),
        (_, Some(open)) => Some(format!(
            "move {} with the shard {}: {change}, slots {}",
            open.id, open.partner, open.slots
        )),
    }
}

pub(super) fn describe_loss(record: &Ownership, view: &Ownership) -> Option<String> {
    let lost = record.owned.without(&view.owned);
    let forgotten = view.forgotten();
    let problem = if view.layout.successor(view.shard).is_some() {
        "another shard has replaced this one, so it serves no slot".to_owned()
    } else if !lost.is_empty() {
        format!("another shard has a higher version of the slots {lost}, so this shard no longer serves them")
    } else if !forgotten.is_empty() {
        format!("this shard has once taken the slots {forgotten}, but its log is missing that record")
    } else {
        return None;
    };
    Some(format!(
        "{problem}; it keeps its keys. See \"A shard has lost its slots\" in runbook.md"
    ))
}
