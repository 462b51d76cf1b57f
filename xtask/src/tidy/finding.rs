//! The result of a check.

use std::fmt;

/// A line of a file. The path is relative to the repository's root.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Place {
    pub(super) file: String,
    pub(super) line: usize,
}

impl Place {
    pub(super) fn new(file: &str, line: usize) -> Place {
        let file = file.to_owned();
        Place { file, line }
    }

    /// The line that holds byte `offset` of `text`.
    pub(super) fn at_offset(file: &str, text: &str, offset: usize) -> Place {
        Place::new(file, text[..offset].matches('\n').count() + 1)
    }

    /// `message` says what is wrong, and then what to do.
    pub(super) fn finding(&self, message: impl fmt::Display) -> Finding {
        format!("{self}: {message}")
    }
}

impl fmt::Display for Place {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}:{}", self.file, self.line)
    }
}

/// One line of output: `file:line: problem; remedy`.
pub(super) type Finding = String;
