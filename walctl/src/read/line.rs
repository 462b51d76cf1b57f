//! One record as a line of text or JSON. All commands use the same columns and field names.

use std::fmt::{self, Display};

use idem_cli::text::{Escaped, Time};
use idem_engine::keyspace::ValueRef;
use idem_protocol::horizon::Horizon;
use idem_protocol::idem::owner::Worker;
use idem_protocol::idem::{IdemRecord, IdemState, Label};
use idem_protocol::shard::Ownership;
use idem_protocol::wal::{DeleteReason, EpochReason, Opcode, RawRecord, Record};
use idem_protocol::{Deadline, Lsn, UnixMs};
use idem_wal::storage::Dir;
use serde::ser::{Serialize, SerializeMap, Serializer};
use serde_json::{Value, json};

use crate::read::label::LabelFields;
use crate::read::log::Part;

/// A record with its context. Fields that are `None` are omitted.
pub(crate) struct Line<'a> {
    pub(crate) position: Option<(Lsn, UnixMs)>,
    pub(crate) opcode: Option<Opcode>,
    /// The event name in `history`. In text it replaces the opcode name and the key.
    pub(crate) event: Option<&'static str>,
    pub(crate) db: Option<u8>,
    pub(crate) key: Option<&'a [u8]>,
    /// File and offset.
    pub(crate) location: Option<(&'a str, u64)>,
    /// For a keyspace entry: `idem`, `string`, `hash`, or `lost` for a lost result.
    value_type: Option<&'static str>,
    part: Part<'a>,
    values: bool,
}

impl<'a> Line<'a> {
    /// The line for `part` of the record `raw`. Values and results are included if `values` is set.
    pub(crate) fn new(raw: &RawRecord<'_>, part: Part<'a>, values: bool) -> Line<'a> {
        Line {
            position: Some((raw.lsn, raw.time)),
            opcode: Some(part.record.opcode()),
            ..Line::bare(part, values)
        }
    }

    /// Calls `print` with the line for a keyspace entry. `value` is `None` for a lost result.
    pub(crate) fn with_value<R>(
        db: u8,
        key: &[u8],
        deadline: Deadline,
        value: Option<ValueRef<'_>>,
        values: bool,
        print: impl FnOnce(Line<'_>) -> R,
    ) -> R {
        let (value_type, record) = match value {
            None => ("lost", Record::DeadlinePut { key, deadline }),
            Some(ValueRef::String(value)) => match IdemRecord::decode_stored(value) {
                Ok(record) => (
                    "idem",
                    Record::IdempotencyPut {
                        key,
                        deadline,
                        record,
                        is_merged: false,
                    },
                ),
                Err(_) => ("string", Record::StringPut { key, deadline, value }),
            },
            Some(ValueRef::Hash(fields)) => (
                "hash",
                Record::HashPut {
                    key,
                    deadline,
                    fields,
                },
            ),
        };
        print(Line {
            value_type: Some(value_type),
            ..Line::bare(Part::new(db, record), values)
        })
    }

    fn bare(part: Part<'a>, values: bool) -> Line<'a> {
        Line {
            position: None,
            opcode: None,
            event: None,
            db: part.single_db(),
            key: part.key(),
            location: None,
            value_type: None,
            part,
            values,
        }
    }

    fn deadline(&self) -> Option<Deadline> {
        match self.part.record {
            Record::StringPut { deadline, .. }
            | Record::DeadlinePut { deadline, .. }
            | Record::HashPut { deadline, .. }
            | Record::IdempotencyPut { deadline, .. } => Some(deadline),
            _ => None,
        }
    }

    fn idem(&self) -> Option<IdemRecord<'a>> {
        match self.part.record {
            Record::IdempotencyPut { record, .. } => Some(record),
            // Snapshots store IDEM records as strings.
            Record::StringPut { value, .. } => IdemRecord::decode_stored(value).ok(),
            _ => None,
        }
    }

    fn label(&self) -> LabelFields<'a> {
        LabelFields::from(self.idem().map_or(Label::NONE, |idem| idem.label))
    }

    fn is_merged(&self) -> bool {
        matches!(self.part.record, Record::IdempotencyPut { is_merged: true, .. })
    }

    fn hold_until_ms(&self) -> Option<u64> {
        self.idem()?.state.hold_until_ms()
    }

    fn result(&self) -> Option<&'a [u8]> {
        self.idem()
            .filter(|idem| idem.state == IdemState::Completed)
            .map(|idem| idem.result)
    }

    fn value_bytes(&self) -> Option<usize> {
        match self.part.record {
            Record::StringPut { value, .. } => Some(value.len()),
            Record::HashPut { fields, .. } => Some(
                fields
                    .iter()
                    .map(|(field, value)| field.len() + value.len())
                    .sum(),
            ),
            _ => None,
        }
    }

    fn field_count(&self) -> Option<usize> {
        match self.part.record {
            Record::HashPut { fields, .. } => Some(fields.iter().count()),
            _ => None,
        }
    }

    fn reason(&self) -> Option<&'static str> {
        match self.part.record {
            Record::Delete { reason, .. } => Some(match reason {
                DeleteReason::Command => "command",
                DeleteReason::Evicted => "evicted",
                DeleteReason::Moved => "moved",
            }),
            Record::EpochStart { reason, .. } => Some(match reason {
                EpochReason::Start => "start",
                EpochReason::Promotion => "promotion",
                EpochReason::Restore => "restore",
            }),
            _ => None,
        }
    }

    /// The horizon that the record sets; `Some(None)` if it clears the horizon.
    fn horizon(&self) -> Option<Option<Horizon>> {
        match (self.part.record, self.position) {
            (Record::Horizon(horizon), _) => Some(horizon),
            (
                Record::EpochStart {
                    horizon: Some(loss), ..
                },
                Some((_, time)),
            ) => Some(Some(loss.horizon(time))),
            _ => None,
        }
    }

    /// Only `history` names the worker.
    fn worker(&self) -> Option<Worker<'_>> {
        self.event.and(Worker::of(self.idem()?.owner))
    }

    fn ownership(&self) -> Option<Ownership> {
        match self.part.record {
            Record::Ownership { body } => Ownership::decode(body).ok(),
            _ => None,
        }
    }

    /// The text columns after the key, without values.
    fn details(&self) -> Vec<String> {
        let idem = self.idem();
        let epoch = match self.part.record {
            Record::EpochStart { epoch, node, .. } => Some((epoch.number, node)),
            _ => None,
        };
        let columns = [
            idem.map(|idem| format!("{:9}", idem.state.word())),
            self.deadline().map(deadline_text),
            idem.filter(|idem| idem.state.slides())
                .map(|_| "sliding".to_owned()),
            self.worker().map(|worker| format!("worker {worker}")),
            idem.map(|idem| format!("owner {}", Escaped(idem.owner))),
            idem.map(|idem| format!("fingerprint {}", Escaped(idem.fingerprint))),
            self.hold_until_ms().map(hold_text),
            idem.and_then(|idem| idem.state.origin())
                .map(|origin| format!("created {}", Time::from(UnixMs::new(origin.created_ms)))),
            self.field_count().map(|count| format!("fields {count}")),
            self.value_bytes().map(|bytes| format!("value {bytes} B")),
            self.result().map(|result| format!("result {} B", result.len())),
            (self.is_merged() && self.event.is_none()).then(|| "merged".to_owned()),
            epoch.map(|(number, _)| format!("epoch {number}")),
            self.reason().filter(|_| self.event.is_none()).map(str::to_owned),
            epoch.map(|(_, node)| format!("node {node}")),
            self.horizon().map(horizon_text),
            self.ownership().as_ref().map(ownership_text),
            match self.part.record {
                Record::Seal { nonce } => Some(format!("id {nonce:016x}")),
                Record::Tombstone { item, .. } => {
                    Some(format!("item {}  class {}", item.position, item.class))
                }
                Record::DropFile { file } => Some(Dir::Results.join(&file.name())),
                _ => None,
            },
            self.part
                .tx
                .map(|(index, count)| format!("part {} of {count}", index + 1)),
            self.location
                .map(|(file, offset)| format!("{file} offset {offset}")),
        ];
        columns.into_iter().flatten().collect()
    }
}

pub(crate) fn deadline_text(deadline: Deadline) -> String {
    if deadline == Deadline::KEPT {
        "kept".to_owned()
    } else if deadline.is_some() {
        format!("until {}", Time::from(deadline))
    } else {
        "no deadline".to_owned()
    }
}

fn horizon_text(horizon: Option<Horizon>) -> String {
    let Some(horizon) = horizon else {
        return "no horizon".to_owned();
    };
    let text = format!("horizon {} ({})", Time::from(horizon.time), horizon.cause.word());
    match survived_ms(horizon) {
        Some(ms) => format!("{text}  survived {}", Time::from(UnixMs::new(ms))),
        None => text,
    }
}

/// The time 0 means that no record has survived, so there is no time to show.
fn survived_ms(horizon: Horizon) -> Option<u64> {
    horizon.survived.map(UnixMs::get).filter(|ms| *ms > 0)
}

pub(crate) fn hold_text(until_ms: u64) -> String {
    format!("held until {}", Time::from(Deadline::at(until_ms)))
}

impl Display for Line<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some((lsn, time)) = self.position {
            write!(f, "{:>12}  {}  ", lsn.get(), Time::from(time))?;
        }
        let name = self.event.or(self.opcode.map(Opcode::name)).or(self.value_type);
        let db = self.db.map(|db| db.to_string()).unwrap_or_default();
        let mut columns = vec![format!("{:14}  {db:>3}", name.unwrap_or_default())];
        if self.event.is_none() {
            columns.push(format!(
                "{:24}",
                Escaped(self.key.unwrap_or_default()).to_string()
            ));
        }
        columns.extend(self.details());
        f.write_str(columns.join("  ").trim_end())?;
        self.label().fmt(f)?;
        match (self.result(), self.part.record) {
            _ if !self.values => Ok(()),
            (Some(value), _) | (None, Record::StringPut { value, .. }) if !value.is_empty() => {
                write!(f, "  = {}", Escaped(value))
            }
            (_, Record::HashPut { fields, .. }) => fields
                .iter()
                .try_for_each(|(field, value)| write!(f, "  {} = {}", Escaped(field), Escaped(value))),
            _ => Ok(()),
        }
    }
}

fn put<M: SerializeMap>(map: &mut M, name: &str, value: Option<impl Serialize>) -> Result<(), M::Error> {
    value.map_or(Ok(()), |value| map.serialize_entry(name, &value))
}

impl Serialize for Line<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut object = serializer.serialize_map(None)?;
        let map = &mut object;
        let idem = self.idem();
        put(map, "event", self.event)?;
        put(map, "lsn", self.position.map(|(lsn, _)| lsn.get()))?;
        put(map, "time_ms", self.position.map(|(_, time)| time.get()))?;
        put(map, "opcode", self.opcode.map(Opcode::to_byte))?;
        put(map, "name", self.opcode.map(Opcode::name))?;
        put(map, "tx_index", self.part.tx.map(|(index, _)| index))?;
        put(map, "tx_count", self.part.tx.map(|(_, count)| count))?;
        put(map, "db", self.db)?;
        put(map, "key", self.key.map(Escaped))?;
        put(map, "type", self.value_type)?;
        let deadline = self.deadline().map(|at| at.is_some().then(|| at.get()));
        put(map, "deadline_ms", deadline)?;
        put(map, "state", idem.map(|idem| idem.state.word()))?;
        put(map, "fingerprint", idem.map(|idem| Escaped(idem.fingerprint)))?;
        put(map, "owner", idem.map(|idem| Escaped(idem.owner)))?;
        put(map, "worker_host", self.worker().map(|worker| worker.host))?;
        put(map, "worker_pid", self.worker().map(|worker| worker.pid))?;
        put(map, "result_bytes", idem.map(|idem| idem.result.len()))?;
        put(map, "merged", self.is_merged().then_some(true))?;
        put(map, "hold_until_ms", self.hold_until_ms())?;
        if let Some(origin) = idem.and_then(|idem| idem.state.origin()) {
            map.serialize_entry("begun_ms", &origin.begun_ms)?;
            map.serialize_entry("created_ms", &origin.created_ms)?;
        }
        if let Some(kept) = idem.and_then(|idem| idem.state.kept()) {
            map.serialize_entry("retention_ms", &kept.ttl_ms)?;
            map.serialize_entry("replaces_released", &kept.replaces_released)?;
            map.serialize_entry("forgotten", &kept.is_forgotten)?;
            put(map, "sliding", kept.is_sliding.then_some(true))?;
        }
        put(map, "operation_name", self.label().operation_name)?;
        put(map, "note", self.label().note)?;
        if let Some(horizon) = self.horizon() {
            map.serialize_entry("horizon_ms", &horizon.map(|horizon| horizon.time.get()))?;
            map.serialize_entry("horizon_cause", &horizon.map(|horizon| horizon.cause.word()))?;
            put(map, "horizon_survived_ms", horizon.and_then(survived_ms))?;
        }
        put(map, "value_bytes", self.value_bytes())?;
        put(map, "fields", self.field_count())?;
        put(map, "reason", self.reason())?;
        put(map, "result", self.result().filter(|_| self.values).map(Escaped))?;
        match self.part.record {
            Record::EpochStart {
                epoch,
                node,
                previous,
                ..
            } => {
                // Nonces are hex strings because many JSON parsers round 64-bit numbers.
                map.serialize_entry("epoch", &epoch.number)?;
                map.serialize_entry("nonce", &format!("{:016x}", epoch.nonce))?;
                map.serialize_entry("previous_epoch", &previous.number)?;
                map.serialize_entry("previous_nonce", &format!("{:016x}", previous.nonce))?;
                map.serialize_entry("node", &node.to_string())?;
            }
            Record::Seal { nonce } => map.serialize_entry("nonce", &format!("{nonce:016x}"))?,
            Record::Tombstone { item, .. } => {
                map.serialize_entry("position", &item.position)?;
                map.serialize_entry("class", &item.class)?;
            }
            Record::DropFile { file } => map.serialize_entry("result_file", &file.name())?,
            Record::StringPut { value, .. } if self.values => {
                map.serialize_entry("value", &Escaped(value))?
            }
            Record::HashPut { fields, .. } if self.values => {
                let pairs = fields.iter().map(|(field, value)| [field, value].map(Escaped));
                map.serialize_entry("value", &pairs.collect::<Vec<_>>())?;
            }
            _ => {}
        }
        put(map, "ownership", self.ownership().as_ref().map(ownership_json))?;
        put(map, "file", self.location.map(|(file, _)| file))?;
        put(map, "offset", self.location.map(|(_, offset)| offset))?;
        object.end()
    }
}

fn ownership_text(record: &Ownership) -> String {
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

fn ownership_json(record: &Ownership) -> Value {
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
