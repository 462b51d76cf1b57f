//! The meanings of a text that an operator has typed or pasted.
//!
//! Blanks, quotes and backslashes can come from the clipboard, or belong to a key. Only the records can tell, so the console tries each
//! reading, and no text is an error.

use idem_protocol::escape::unescape;

use crate::output::escaped;

/// Those of a shell and of Markdown, and those that a chat puts in their place.
const QUOTES: [char; 7] = ['\'', '"', '`', '‘', '’', '“', '”'];

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Reading {
    pub(super) bytes: Vec<u8>,
    /// The text has ended with `--db N`, as idemctl prints it after a key.
    pub(super) db: Option<u8>,
}

/// The text after each step of its cleaning, both literally and with its escapes decoded. The text as typed comes first.
pub(super) fn readings(typed: &str) -> Vec<Reading> {
    let trimmed = typed.trim_matches(is_blank);
    let flagged = trimmed.rsplit_once(" --db ");
    let (word, db) = flagged
        .and_then(|(word, db)| Some((word, Some(db.parse().ok()?))))
        .unwrap_or((trimmed, None));
    let unquoted = serde_json::from_str(word).unwrap_or_else(|_| without_quotes(word).to_owned());
    // A ticket writes an order's number as #1001.
    let spaced = Vec::from_iter(unquoted.trim_start_matches('#').split_whitespace()).join(" ");

    let mut readings = Vec::new();
    for (text, db) in [
        (typed, None),
        (trimmed, None),
        (word, db),
        (&unquoted, db),
        (&spaced, db),
    ] {
        for bytes in [text.into()].into_iter().chain(unescape(text)) {
            let reading = Reading { bytes, db };
            if !readings.contains(&reading) {
                readings.push(reading);
            }
        }
    }
    readings
}

/// A part of a quoted key has only one of its quotes.
fn without_quotes(word: &str) -> &str {
    let word = word.strip_prefix(QUOTES).unwrap_or(word);
    word.strip_suffix(QUOTES).unwrap_or(word)
}

/// White space, and the invisible characters that idemctl would escape.
fn is_blank(letter: char) -> bool {
    letter.is_whitespace() || escaped(letter.to_string()).starts_with(r"\x")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::output::key_word;

    #[test]
    fn each_printed_form_of_each_key_is_read_back() {
        let mut keys =
            Vec::from_iter((0..=u8::MAX).flat_map(|byte| [vec![byte], vec![b'a', byte, byte, b'b']]));
        keys.extend(
            [
                "",
                " a ",
                "'a'",
                "\"a\"",
                r"\x41",
                "--force",
                "a --db 3",
                "“a”",
                "\u{202e}a",
            ]
            .map(Vec::from),
        );
        for key in keys {
            let word = key_word(&key);
            for (text, db) in [
                (escaped(&key), None),
                (format!(" \u{a0}{word}\u{200b}\r\n"), None),
                (format!("{word} --db 7"), Some(7)),
                (json!(escaped(&key)).to_string(), None),
            ] {
                let bytes = key.clone();
                assert!(readings(&text).contains(&Reading { bytes, db }), "{text:?}");
            }
        }
    }
}
