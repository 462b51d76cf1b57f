//! The name and the note of an unfinished operation. Any client can choose their bytes, so they are always shown escaped.

use serde::{Serialize, Serializer};

use crate::output::{escaped, key_word};

const TRACE_MARK: &[u8] = b"trace=";
const TRACE_ID_DIGITS: usize = 32;

/// An absent part is empty, and JSON omits it.
#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct Label {
    #[serde(skip_serializing_if = "Vec::is_empty", serialize_with = "serialize_escaped")]
    pub(crate) name: Vec<u8>,
    #[serde(skip_serializing_if = "Vec::is_empty", serialize_with = "serialize_escaped")]
    pub(crate) note: Vec<u8>,
}

fn serialize_escaped<S: Serializer>(bytes: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(&escaped(bytes))
}

impl Label {
    pub(crate) fn is_empty(&self) -> bool {
        self.name.is_empty() && self.note.is_empty()
    }

    /// The name and the note, each as one word for a shell. `--name` accepts that word.
    pub(crate) fn words(&self) -> [Option<String>; 2] {
        [&self.name, &self.note].map(|part| (!part.is_empty()).then(|| key_word(part)))
    }

    /// The note as a library gives it to a resolver, without the trace id at its start.
    pub(crate) fn application_text(&self) -> &[u8] {
        let parts = self.note.strip_prefix(TRACE_MARK);
        match parts.and_then(|rest| rest.split_at_checked(TRACE_ID_DIGITS)) {
            Some((id, [b' ', text @ ..] | text @ [])) if id.iter().all(u8::is_ascii_hexdigit) => text,
            _ => &self.note,
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::Label;

    #[test]
    fn a_note_is_split_as_in_the_libraries() {
        let vectors: Value =
            serde_json::from_str(include_str!("../../clients/testdata/vectors.json")).unwrap();
        for vector in vectors["labels"]["notes"].as_array().unwrap() {
            let [stored, text] = ["stored", "note"].map(|field| vector[field].as_str().unwrap().as_bytes());
            let label = Label {
                note: stored.to_vec(),
                ..Label::default()
            };
            assert_eq!(label.application_text(), text, "{vector}");
        }
    }
}
