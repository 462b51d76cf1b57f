//! The configuration file: TOML `option = value` lines, with the same names as the flags.
//!
//! Tables are rejected, because an option under a `[section]` would otherwise be ignored. No error quotes a value, which
//! may be a password.

use toml_edit::{Document, Key, Value};

/// One option of the file.
pub struct Entry {
    /// The key, which may be unknown to the program.
    pub name: String,
    /// Counted from 1.
    pub line: usize,
    /// `None` for a table, a float, or a list with one of them.
    pub value: Option<Words>,
}

/// A value as on the command line. A boolean is `yes` or `no`.
pub enum Words {
    /// A string, an integer, a boolean or a date.
    One(String),
    /// A list of them.
    List(Vec<String>),
}

/// Returns the entries in the order of the file.
///
/// # Errors
/// The text is not TOML. The message has one line, and names the option if `is_option` knows it.
pub fn parse(text: &str, is_option: impl Fn(&str) -> bool) -> Result<Vec<Entry>, String> {
    let line_of = |offset| text.bytes().take(offset).filter(|byte| *byte == b'\n').count() + 1;
    let document = Document::parse(text).map_err(|error| {
        let line = error.span().map_or(1, |span| line_of(span.start));
        let source = text.lines().nth(line - 1).unwrap_or_default().trim();
        // Any other part of a mistyped line can be a password.
        let name = source
            .split([' ', '\t', '=', ':'])
            .next()
            .filter(|name| is_option(name));
        let hint = name.map(|name| format!(" (`{name}`)")).unwrap_or_default();
        format!(
            "invalid TOML at line {line}{hint}: {}; write each option as name = \"value\"",
            error.message()
        )
    })?;
    let entries = document.iter().map(|(name, item)| Entry {
        name: name.to_owned(),
        line: document
            .key(name)
            .and_then(Key::span)
            .map_or(1, |span| line_of(span.start)),
        value: item.as_value().and_then(|value| match value {
            Value::Array(values) => values.iter().map(word).collect::<Option<_>>().map(Words::List),
            value => word(value).map(Words::One),
        }),
    });
    Ok(entries.collect())
}

fn word(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.value().clone()),
        Value::Integer(number) => Some(number.value().to_string()),
        Value::Boolean(yes) => Some(if *yes.value() { "yes" } else { "no" }.to_owned()),
        Value::Datetime(date) => Some(date.value().to_string()),
        Value::Float(_) | Value::Array(_) | Value::InlineTable(_) => None,
    }
}
