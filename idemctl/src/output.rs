//! Data on stdout, messages on stderr, and the formats of tables, durations and sizes.

use std::fmt::Display;
use std::io::{self, BufWriter, Write};
use std::sync::LazyLock;

use idem_cli::text::Time;
pub(crate) use idem_cli::text::{duration, escaped, shell_word};
use idem_protocol::Deadline;
use idem_protocol::names::TOOL_NAME;
use idem_tool_client::Tool;
use indicatif::MultiProgress;
use serde::Serialize;

use crate::exit::{Error, Result};

/// A longer cell does not widen its column.
const COLUMN_CHARS_MAX: usize = 84;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Output {
    pub(crate) is_json: bool,
}

impl Output {
    /// Prints `json` with `--json`, and `text` otherwise.
    pub(crate) fn print(self, json: &impl Serialize, text: impl Display) -> Result<()> {
        if self.is_json {
            self.text(to_json(json))
        } else {
            self.text(text)
        }
    }

    pub(crate) fn text(self, text: impl Display) -> Result<()> {
        self.lines([text])
    }

    /// A closed pipe is not an error.
    pub(crate) fn lines(self, lines: impl IntoIterator<Item: Display>) -> Result<()> {
        let mut stdout = BufWriter::new(io::stdout().lock());
        let written = lines.into_iter().try_for_each(|line| writeln!(stdout, "{line}"));
        match written.and_then(|()| stdout.flush()) {
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
            other => other.map_err(Error::context("writing to stdout")),
        }
    }
}

/// Prints a message on stderr, in one write. Unlike `eprintln!`, it does not panic when stderr is closed.
pub(crate) fn note(message: impl Display) {
    let _ = BARS.suspend(|| io::stderr().write_all(format!("idemctl: {message}\n").as_bytes()));
}

/// This program, for its connections and their notes.
pub(crate) const IDEMCTL: Tool = Tool {
    name: TOOL_NAME,
    note: |text| note(text),
};

/// Something that the operator should know, although it is not a problem.
#[derive(Debug, Serialize)]
pub(crate) struct Remark {
    pub(crate) title: String,
    pub(crate) lines: Vec<String>,
    /// A command to copy. The last line says when to use it.
    pub(crate) command: Option<String>,
}

impl Display for Remark {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.title)?;
        self.lines.iter().try_for_each(|line| write!(f, "\n  {line}"))?;
        self.command
            .iter()
            .try_for_each(|command| write!(f, "\n  $ {command}"))
    }
}

/// The progress bars that [`note`] hides while it writes.
pub(crate) static BARS: LazyLock<MultiProgress> = LazyLock::new(MultiProgress::new);

pub(crate) fn to_json(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("all maps have string keys")
}

/// The name of an enum's variant, as in JSON.
pub(crate) fn word(variant: impl Serialize) -> String {
    std::fmt::from_fn(|out| variant.serialize(out)).to_string()
}

/// A figure that the server may not have reported.
pub(crate) fn or_unknown(figure: Option<impl ToString>) -> String {
    figure.map_or("unknown".to_owned(), |figure| figure.to_string())
}

/// A key as an argument of idemctl. A client chooses the key, so it must not end its quotes or look like a flag.
pub(crate) fn key_word(key: &[u8]) -> String {
    let text = escaped(key).replace('\'', r"\x27");
    shell_word(
        &text
            .strip_prefix('-')
            .map_or(text.clone(), |rest| format!(r"\x2d{rest}")),
    )
}

/// The lines of a table with left-aligned columns. The first row is the header.
pub(crate) fn table<const N: usize>(
    header: [&str; N],
    rows: impl Iterator<Item = [String; N]> + Clone,
) -> impl Iterator<Item = String> {
    let rows = std::iter::once(header.map(String::from)).chain(rows);
    let mut widths = [0; N];
    for row in rows.clone() {
        for (width, cell) in widths.iter_mut().zip(row) {
            *width = cell.chars().count().clamp(*width, COLUMN_CHARS_MAX);
        }
    }
    rows.map(move |row| {
        let cells = row
            .iter()
            .zip(widths)
            .map(|(cell, width)| format!("{cell:width$}  "));
        cells.collect::<String>().trim_end().to_owned()
    })
}

/// Unix milliseconds as RFC 3339 in UTC.
pub(crate) fn time(ms: u64) -> String {
    Time::from(Deadline::at(ms)).to_string()
}

pub(crate) fn size(bytes: u64) -> String {
    indicatif::BinaryBytes(bytes).to_string()
}

/// `1 record`, `2 records`.
pub(crate) fn counted(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use idem_harness::process::program;
    use idem_protocol::escape::unescape;

    use super::*;

    #[test]
    fn a_shell_passes_every_quoted_key_on_unchanged() {
        let mut keys: Vec<Vec<u8>> = (0..=u8::MAX)
            .flat_map(|byte| [vec![byte], vec![b'a', byte, b'b']])
            .collect();
        keys.extend(["", "--force", "$(id)", "';id;'", "a\\", "\u{202e}x", "=ls"].map(Vec::from));
        let words: Vec<String> = keys.iter().map(|key| key_word(key)).collect();
        let script = format!("printf '%s\\n' {}", words.join(" "));
        let lines = program::run(Command::new("sh").args(["-c", &script]), b"").stdout;
        assert!(
            !lines.contains(char::REPLACEMENT_CHARACTER),
            "the notation is UTF-8"
        );
        assert!(
            !lines
                .lines()
                .any(|line| line.starts_with('-') || line.contains(char::is_control))
        );
        assert_eq!(lines.lines().flat_map(unescape).collect::<Vec<_>>(), keys);
    }

    #[test]
    fn durations_have_two_units() {
        for (ms, text) in [
            (0, "0ms"),
            (59_999, "59s"),
            (60_000, "1m 0s"),
            (86_399_999, "23h 59m"),
            (90_000_000, "1d 1h"),
        ] {
            assert_eq!(duration(ms), text);
        }
    }
}
