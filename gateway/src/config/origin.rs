//! Where the value of an option came from. That decides the exit code of an error, and the place that its message names.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;

/// The line of the configuration file that has set an option.
#[derive(Clone)]
pub(crate) struct FileLine {
    pub(super) path: PathBuf,
    pub(super) line: usize,
}

impl fmt::Display for FileLine {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}: line {}", self.path.display(), self.line)
    }
}

pub(crate) enum Origin {
    /// The flags, and the defaults of the absent ones.
    CommandLine,
    File(FileLine),
}

/// The options that the file has set, by the names of their flags.
#[derive(Default)]
pub(crate) struct Origins(pub(super) BTreeMap<String, FileLine>);

impl Origins {
    /// The command line is wrong by itself only if the file has set none of the options.
    pub(crate) fn of(&self, wrong: &WrongOption) -> Origin {
        let line = wrong.names.iter().find_map(|name| self.0.get(*name));
        line.cloned().map_or(Origin::CommandLine, Origin::File)
    }
}

/// An invalid value, or values that contradict each other.
pub(crate) struct WrongOption {
    /// The options that take part, without `--`. The likeliest cause comes first.
    names: &'static [&'static str],
    pub(crate) message: String,
}

impl WrongOption {
    pub(crate) fn new(names: &'static [&'static str], message: impl Into<String>) -> WrongOption {
        WrongOption {
            names,
            message: message.into(),
        }
    }
}
