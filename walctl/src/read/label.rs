//! The name and the note of a pending record, in text and in JSON.

use std::fmt::{self, Display};

use idem_cli::text::Escaped;
use idem_protocol::idem::Label;
use serde::Serialize;

/// An empty part is `None`. JSON cannot call the first one `name`, because that is the name of a record's opcode.
#[derive(Serialize)]
pub(crate) struct LabelFields<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) operation_name: Option<Escaped<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) note: Option<Escaped<'a>>,
}

impl<'a> From<Label<'a>> for LabelFields<'a> {
    fn from(label: Label<'a>) -> Self {
        let [operation_name, note] =
            [label.name, label.note].map(|part| (!part.is_empty()).then_some(Escaped(part)));
        LabelFields { operation_name, note }
    }
}

/// The last columns of a line. They are always quoted, because a client chooses their text, which could imitate other columns.
impl Display for LabelFields<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (title, part) in [("name", self.operation_name), ("note", self.note)] {
            if let Some(part) = part {
                write!(f, "  {title} {}", in_quotes(part))?;
            }
        }
        Ok(())
    }
}

/// Bytes in the double quotes of the redis-cli prompt.
pub(crate) fn in_quotes(bytes: Escaped<'_>) -> String {
    format!("\"{}\"", bytes.to_string().replace('"', "\\\""))
}
