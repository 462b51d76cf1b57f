//! Finds a field that was renamed after its value was stored.
//!
//! serde ignores the old name and gives an optional field its default, so a stored decline could replay as a success. An object is
//! therefore refused if it has a field that the type ignores, **and** lacks one that the type writes. Only one of the two is an
//! added or a removed field, which is harmless.
//!
//! serde cannot list the fields of a type. Writing the value again shows the written ones. A stored field that is not among them may
//! still be read, through an alias for example, so a probe replaces its value and tests whether the type notices.

use std::collections::HashSet;

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value, json};

/// Only a field that takes any JSON accepts the probe, and it writes this text again.
const PROBE: &str = "idemd probe";

/// Names both fields, and no value.
#[derive(Debug, thiserror::Error)]
#[error(
    "the stored object has the unknown field `{stored}` and lacks `{written}`; if that is a rename, declare the old name as an alias"
)]
pub(super) struct Renamed {
    stored: String,
    written: String,
}

/// A stored field that the type does not write, in an object that lacks a written one.
struct Suspect<'a> {
    /// The JSON pointer of the stored field.
    pointer: String,
    stored: &'a str,
    written: &'a str,
    /// The object as the type writes it.
    object: &'a Map<String, Value>,
}

/// `written` is the JSON of the value that `stored` has decoded to.
pub(super) fn check<T: Serialize + DeserializeOwned>(stored: &Value, written: &Value) -> Result<(), Renamed> {
    let mut suspects = Vec::new();
    find_suspects(stored, written, "", &mut suspects);
    // Each item of a long list can have the same alias, and a probe decodes the whole value. The written fields identify a struct.
    let mut probed = HashSet::new();
    for suspect in suspects {
        let field = (Vec::from_iter(suspect.object.keys()), suspect.stored);
        if probed.insert(field) && is_ignored::<T>(stored, &suspect.pointer) {
            return Err(Renamed {
                stored: suspect.stored.to_owned(),
                written: suspect.written.to_owned(),
            });
        }
    }
    Ok(())
}

fn find_suspects<'a>(stored: &'a Value, written: &'a Value, pointer: &str, suspects: &mut Vec<Suspect<'a>>) {
    match (stored, written) {
        (Value::Array(stored), Value::Array(written)) => {
            for (index, (stored, written)) in stored.iter().zip(written).enumerate() {
                find_suspects(stored, written, &format!("{pointer}/{index}"), suspects);
            }
        }
        (Value::Object(stored), Value::Object(written)) => {
            let lacking = written.keys().find(|name| !stored.contains_key(*name));
            for (name, value) in stored {
                let pointer = format!("{pointer}/{}", name.replace('~', "~0").replace('/', "~1"));
                match (written.get(name), lacking) {
                    (Some(written), _) => find_suspects(value, written, &pointer, suspects),
                    (None, Some(lacking)) => suspects.push(Suspect {
                        pointer,
                        stored: name,
                        written: lacking,
                        object: written,
                    }),
                    (None, None) => {}
                }
            }
        }
        _ => {}
    }
}

fn is_ignored<T: Serialize + DeserializeOwned>(stored: &Value, pointer: &str) -> bool {
    let mut probe = stored.clone();
    *probe
        .pointer_mut(pointer)
        .expect("the suspect is in the stored value") = json!([{}, PROBE, [], 0]);
    let rewritten = serde_json::from_value::<T>(probe).and_then(|value| serde_json::to_string(&value));
    rewritten.is_ok_and(|rewritten| !rewritten.contains(PROBE))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use serde::Deserialize;

    use super::*;
    use crate::codec::{Codec, Json};

    #[derive(Serialize, Deserialize)]
    struct Payment {
        id: u32,
        #[serde(default, alias = "rejected")]
        refused: bool,
        #[serde(default, skip_serializing_if = "String::is_empty")]
        note: String,
    }

    #[derive(Serialize, Deserialize)]
    #[serde(tag = "kind")]
    enum Event {
        Paid(Payment),
    }

    #[derive(Serialize, Deserialize)]
    struct Batch {
        #[serde(flatten)]
        events: BTreeMap<String, Vec<Event>>,
    }

    #[derive(Serialize, Deserialize)]
    struct Refund {
        #[serde(default)]
        refused: bool,
        /// It differs in each decoding.
        #[serde(default = "std::time::SystemTime::now")]
        at: std::time::SystemTime,
    }

    #[test]
    fn neither_an_alias_elsewhere_nor_a_changing_default_hides_a_rename() {
        let stored = br#"[{"id": 7, "rejected": true}, {"rejected": true}]"#;
        assert!(Json.decode::<(Payment, Refund)>(stored).is_err());
    }

    #[test]
    fn only_a_rename_without_an_alias_is_refused_at_any_depth() {
        for (fields, is_refused) in [
            (r#""declined": true"#, true),
            (r#""declined": false"#, true),
            (r#""rejected": true"#, false),
            (r#""rejected": false"#, false),
            (r#""refused": true, "removed": 1"#, false),
            (r#""note": "the field `refused` is new""#, false),
            (r#""note": """#, false),
        ] {
            let flat = format!(r#"{{"id": 7, {fields}}}"#);
            let deep = format!(r#"{{"a/~b": [{{"kind": "Paid", "id": 7, {fields}}}]}}"#);
            for error in [
                Json.decode::<Payment>(flat.as_bytes()).err(),
                Json.decode::<Batch>(deep.as_bytes()).err(),
            ] {
                assert_eq!(error.is_some(), is_refused, "{fields}: {error:?}");
                assert!(
                    error.is_none_or(|error| error.to_string().contains("`declined` and lacks `refused`"))
                );
            }
        }
    }
}
