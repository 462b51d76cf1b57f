//! An IDEM record always has its deadline: in the log, after a crash, and in replies.
//!
//! Durability does not imply this. A build that writes the deadline in a second record loses no acknowledged write. But
//! a crash between the two records leaves a completion that never expires.

use idem_protocol::resp::value::Value as Reply;
use serde_json::Value;

use crate::process::Client;

/// Checks the output of `walctl dump --json`. Every record for a key that satisfies `is_idem_key` must have opcode 53
/// and a deadline.
pub fn in_log(lines: &[Value], is_idem_key: impl Fn(&str) -> bool) -> Vec<String> {
    let mut violations = Vec::new();
    for line in lines {
        let Some(key) = line["key"].as_str().filter(|key| is_idem_key(key)) else {
            continue;
        };
        let (opcode, deadline) = (line["opcode"].as_u64(), line["deadline_ms"].as_u64());
        if opcode != Some(53) || deadline.unwrap_or(0) == 0 {
            violations.push(format!(
                "{key} at lsn {}: opcode {opcode:?}, deadline {deadline:?}",
                line["lsn"]
            ));
        }
    }
    violations
}

/// Checks on a running server that each of these IDEM keys is absent or has a deadline.
pub fn in_server(client: &mut Client, keys: &[String]) -> Vec<String> {
    let mut violations = Vec::new();
    for key in keys {
        let record = client.ask(&format!("IDEM {key} INSPECT"));
        let deadline = record.entry(b"deadline_ms").and_then(Reply::as_int).unwrap_or(0);
        if record != Reply::Null && deadline <= 0 {
            violations.push(format!("{key} has no deadline: {record:?}"));
        }
    }
    violations
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::in_log;

    #[test]
    fn a_value_without_its_deadline_is_found() {
        let valid = json!({"lsn": 0, "opcode": 53, "key": "k", "deadline_ms": 5});
        let epoch = json!({"lsn": 1, "opcode": 48});
        let other = json!({"lsn": 2, "opcode": 1, "key": "other"});
        let value = json!({"lsn": 3, "opcode": 1, "key": "k"});
        let deadline = json!({"lsn": 4, "opcode": 3, "key": "k", "deadline_ms": 5});
        let of_key = |key: &str| key == "k";
        assert!(in_log(&[valid.clone(), epoch, other], of_key).is_empty());
        assert_eq!(in_log(&[valid, value, deadline], of_key).len(), 2);
    }
}
