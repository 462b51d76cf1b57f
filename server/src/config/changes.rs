//! The validated result of `CONFIG SET`. Applying it cannot fail.

use std::fmt;

use super::table::option;

/// Option names with their new values. Each name occurs once.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Changes(Vec<(&'static str, String)>);

impl fmt::Debug for Changes {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_map().entries(self.shown()).finish()
    }
}

impl Changes {
    /// Takes names and values in the form that the options' setters accept.
    pub fn new(pairs: Vec<(&'static str, String)>) -> Self {
        Changes(pairs)
    }

    /// The names and values in argument order.
    pub fn iter(&self) -> impl Iterator<Item = (&'static str, &str)> {
        self.0.iter().map(|(name, value)| (*name, value.as_str()))
    }

    /// Like [`Changes::iter`], with passwords redacted.
    pub fn shown(&self) -> impl Iterator<Item = (&'static str, &str)> {
        self.iter()
            .map(|(name, value)| (name, option(name).map_or(value, |row| row.shown(value))))
    }

    /// Whether no option changes.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}
