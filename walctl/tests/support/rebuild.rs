//! Rebuilds a state from the output of `walctl dump` alone.

use idem_engine::Keyspace;
use idem_protocol::escape::unescape;
use idem_protocol::idem::{IdemRecord, IdemState, Label};
use idem_protocol::wal::{DeleteReason, Record};
use idem_protocol::{Deadline, UnixMs};
use serde_json::Value as Json;

/// Applies the record of a line of `dump --json --values`.
pub fn apply_line(keyspace: &mut Keyspace, line: &Json) {
    let bytes = |value: &Json| unescape(value.as_str().unwrap_or_default()).unwrap();
    let list = |value: &Json| value.as_array().cloned().unwrap_or_default();
    let key = bytes(&line["key"]);
    let value = bytes(&line["value"]);
    let fingerprint = bytes(&line["fingerprint"]);
    let owner = bytes(&line["owner"]);
    let result = bytes(&line["result"]);
    let deadline = line["deadline_ms"].as_u64().map_or(Deadline::NONE, Deadline::at);
    let pairs: Vec<(Vec<u8>, Vec<u8>)> = list(&line["value"])
        .iter()
        .map(|pair| (bytes(&pair[0]), bytes(&pair[1])))
        .collect();
    let record = match line["name"].as_str().unwrap() {
        "StringPut" => Record::StringPut {
            key: &key,
            deadline,
            value: &value,
        },
        "Delete" => Record::Delete {
            reason: DeleteReason::Command,
            key: &key,
        },
        "DeadlinePut" => Record::DeadlinePut { key: &key, deadline },
        "HashPut" => Record::HashPut {
            key: &key,
            deadline,
            fields: super::packed(pairs.iter().map(|(field, value)| (&field[..], &value[..]))),
        },
        "FlushDb" => Record::FlushDb,
        "FlushAll" => Record::FlushAll,
        "IdempotencyPut" => Record::IdempotencyPut {
            key: &key,
            deadline,
            record: IdemRecord {
                state: match line["state"].as_str().unwrap() {
                    "pending" => IdemState::pending(line["hold_until_ms"].as_u64()),
                    "completed" => IdemState::Completed,
                    _ => IdemState::Aborted,
                },
                fingerprint: &fingerprint,
                owner: &owner,
                result: &result,
                label: Label::NONE,
            },
            is_merged: false,
        },
        "EpochStart" | "Clock" | "Seal" | "Tombstone" => return,
        other => panic!("unexpected opcode {other}"),
    };
    let db = line["db"].as_u64().unwrap_or_default();
    let time = UnixMs::new(line["time_ms"].as_u64().unwrap());
    let position = line["lsn"].as_u64().unwrap() + line["tx_index"].as_u64().unwrap_or(0);
    keyspace.apply(
        idem_protocol::Lsn::new(position),
        time,
        u8::try_from(db).unwrap(),
        &record,
    );
}
