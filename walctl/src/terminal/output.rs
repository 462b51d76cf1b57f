//! Data on stdout, as text or JSON Lines, and messages on stderr.

use std::fmt::{self, Display};
use std::io::{self, BufWriter, IsTerminal, Stdout, Write};
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use serde::{Serialize, Serializer};
use serde_json::Value;

use crate::terminal::exit::{Context, Error, Result};
use crate::terminal::progress;

/// Prints a message on stderr. Unlike `eprintln!`, it does not panic when stderr is closed.
macro_rules! note {
    ($($format:tt)*) => { $crate::terminal::output::write_note(format_args!($($format)*)) };
}

/// Builds an [`Object`] from `name: value` pairs.
macro_rules! object {
    ($($name:ident: $value:expr),* $(,)?) => {
        $crate::terminal::output::Object(vec![$((stringify!($name), serde_json::json!($value))),*])
    };
}

pub(crate) use {note, object};

pub(crate) fn write_note(message: fmt::Arguments<'_>) {
    // stderr has no buffer. With `writeln!`, a reader of the log could see half of the line.
    let line = format!("walctl: {message}\n");
    progress::suspend(|| idem_stderr::write(line.as_bytes()));
}

/// Fails unless a person answers `question` with yes. A script has no terminal, and must pass `--yes`.
pub(crate) fn confirm(question: &str) -> Result<()> {
    progress::finish();
    idem_cli::confirm("walctl", question).map_err(|refusal| Error::failed(refusal.to_string()))
}

/// Named fields in a fixed order. Null fields are omitted. The text form has one field per line.
#[derive(Default)]
pub(crate) struct Object(pub(crate) Vec<(&'static str, Value)>);

impl Object {
    /// Appends the fields of `other`.
    pub(crate) fn and(mut self, other: Object) -> Object {
        self.0.extend(other.0);
        self
    }

    fn fields(&self) -> impl Iterator<Item = (&str, &Value)> {
        self.0
            .iter()
            .filter(|(_, value)| !value.is_null())
            .map(|(name, value)| (*name, value))
    }
}

impl Serialize for Object {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.fields())
    }
}

impl Display for Object {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let width = self.fields().map(|(name, _)| name.len()).max().unwrap_or(0);
        let lines = self.fields().map(|(name, value)| match value {
            Value::String(text) => format!("{name:width$}  {text}"),
            other => format!("{name:width$}  {other}"),
        });
        f.write_str(&lines.collect::<Vec<_>>().join("\n"))
    }
}

/// Buffered stdout. After the reader closes the pipe, further output is dropped without an error.
pub(crate) struct Output {
    stdout: BufWriter<Stdout>,
    json: bool,
    terminal: bool,
    closed: bool,
}

impl Output {
    pub(crate) fn new(json: bool) -> Output {
        Output {
            stdout: BufWriter::with_capacity(1 << 16, io::stdout()),
            json,
            terminal: io::stdout().is_terminal(),
            closed: false,
        }
    }

    pub(crate) fn is_json(&self) -> bool {
        self.json
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.closed
    }

    /// Prints `value` in the format that the operator chose.
    pub(crate) fn print(&mut self, value: &(impl Serialize + Display)) -> Result<()> {
        self.json_or_text(value, value)
    }

    /// Prints `json` with `--json`, and `text` otherwise.
    pub(crate) fn json_or_text(&mut self, json: &impl Serialize, text: impl Display) -> Result<()> {
        if !self.json {
            return self.text(text);
        }
        self.line(|stdout| Ok(serde_json::to_writer(stdout, json)?))
    }

    pub(crate) fn text(&mut self, text: impl Display) -> Result<()> {
        self.line(|stdout| write!(stdout, "{text}"))
    }

    pub(crate) fn flush(&mut self) -> Result<()> {
        let result = self.stdout.flush();
        self.check(result)
    }

    /// Sleeps for `duration`, or until the reader closes the pipe.
    pub(crate) fn sleep(&mut self, duration: Duration) {
        let timeout = Timespec::try_from(duration).expect("the duration is short");
        // With no flags, poll reports only errors and hang-ups.
        let mut fds = [PollFd::new(self.stdout.get_ref(), PollFlags::empty())];
        self.closed |= poll(&mut fds, Some(&timeout)).is_ok_and(|ready| ready > 0);
    }

    fn line(&mut self, write: impl FnOnce(&mut BufWriter<Stdout>) -> io::Result<()>) -> Result<()> {
        if self.closed {
            return Ok(());
        }
        let mut result = write(&mut self.stdout).and_then(|()| self.stdout.write_all(b"\n"));
        if self.terminal {
            result = result.and_then(|()| progress::suspend(|| self.stdout.flush()));
        }
        self.check(result)
    }

    fn check(&mut self, result: io::Result<()>) -> Result<()> {
        match result {
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => {
                self.closed = true;
                Ok(())
            }
            other => other.context("writing to stdout"),
        }
    }
}
