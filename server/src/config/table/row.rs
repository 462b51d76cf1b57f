//! The row type of the option table.

use crate::config::options::Options;
use crate::config::secret::REDACTED;

/// The type of an option's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A string: a path, an address or one of a few choices.
    Text,
    /// A password. Only CONFIG REWRITE writes it out.
    Secret,
    /// An integer.
    Number,
    /// A number of bytes, with an optional unit.
    Size,
    /// Yes or no. The flag alone means yes; the file uses `true` or `false`.
    Switch,
}

/// The definition of one option.
pub struct OptionRow {
    /// Name on the command line (after `--`), in the file and for CONFIG.
    pub name: &'static str,
    /// The placeholder for the value in the help.
    pub value: &'static str,
    /// The default in command-line form. A test compares it with [`Options::default`].
    pub default: &'static str,
    /// The text for `--help`.
    pub help: &'static str,
    /// The type of the value.
    pub kind: Kind,
    /// Whether CONFIG SET may change the option.
    pub at_run_time: bool,
    /// Parses and sets the value. The error message omits the option's name.
    pub set: fn(&mut Options, &str) -> Result<(), String>,
    /// Formats the value so that `set` accepts it. Sizes are in bytes, as in Redis.
    pub get: fn(&Options) -> String,
}

impl OptionRow {
    /// A value of this option as CONFIG GET and the server's log show it.
    pub fn shown<'v>(&self, value: &'v str) -> &'v str {
        if self.kind == Kind::Secret && !value.is_empty() {
            REDACTED
        } else {
            value
        }
    }
}
