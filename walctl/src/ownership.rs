//! An Ownership record as text and as JSON.

use idem_protocol::shard::Ownership;
use serde_json::{Value, json};

pub(crate) fn text(record: &Ownership) -> String {
    let slots = match record.owned.to_string() {
        slots if slots.is_empty() => "none".to_owned(),
        slots => slots,
    };
    let open = record.open.as_ref().map(|open| {
        format!(
            "  move {} {} {} with {}",
            open.id,
            open.step.name(),
            open.slots,
            open.partner
        )
    });
    format!(
        "{}  shard {}  slots {slots}{}",
        record.change.name(),
        record.shard,
        open.unwrap_or_default()
    )
}

pub(crate) fn json(record: &Ownership) -> Value {
    let open = record.open.as_ref().map(|open| {
        json!({
            "id": open.id.to_string(), "step": open.step.name(),
            "partner": open.partner.to_string(), "slots": open.slots.to_string(),
        })
    });
    json!({
        "change": record.change.name(),
        "shard": record.shard.to_string(),
        "slots": record.owned.to_string(),
        "move": open,
        "restored_from": record.restored_from.map(|id| id.to_string()),
        "deployment": record.layout.deployment.to_string(),
    })
}
