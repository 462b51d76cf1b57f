//! An IDEM record always has its deadline in the log. The eternal deadline of a kept record
//! does not count as the deadline of a result.
//!
//! Durability does not imply this. A build that writes the deadline in a second record loses no acknowledged write. But
//! a crash between the two records leaves a completion that never expires.

use idem_protocol::Deadline;
use serde_json::Value;

/// Whether a record may have `deadline`.
pub fn is_valid(is_completed: bool, deadline: Deadline) -> bool {
    deadline.is_some() && !(is_completed && deadline == Deadline::KEPT)
}

/// Checks the output of `walctl dump --json`. Every record for a key that satisfies `is_idem_key` must have opcode 53
/// and a valid deadline.
pub fn in_log(lines: &[Value], is_idem_key: impl Fn(&str) -> bool) -> Vec<String> {
    let mut violations = Vec::new();
    for line in lines {
        let Some(key) = line["key"].as_str().filter(|key| is_idem_key(key)) else {
            continue;
        };
        let (opcode, state) = (line["opcode"].as_u64(), &line["state"]);
        let deadline = Deadline::at(line["deadline_ms"].as_u64().unwrap_or(0));
        if opcode != Some(53) || !is_valid(state == "completed", deadline) {
            violations.push(format!(
                "{key} at lsn {}: opcode {opcode:?}, state {state}, deadline {deadline}",
                line["lsn"]
            ));
        }
    }
    violations
}

#[cfg(test)]
mod tests {
    use idem_protocol::Deadline;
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

    #[test]
    fn only_a_pending_record_may_have_the_eternal_deadline() {
        for (state, violations) in [("pending", 0), ("completed", 1)] {
            let line = json!({"opcode": 53, "key": "k", "state": state, "deadline_ms": Deadline::KEPT.get()});
            assert_eq!(in_log(&[line], |_| true).len(), violations);
        }
    }
}
