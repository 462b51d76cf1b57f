//! The validated result of `CONFIG SET`. Applying it cannot fail.

/// Option names with their new values. Each name occurs once.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Changes(Vec<(&'static str, String)>);

impl Changes {
    /// Takes names and values in the form that `CONFIG GET` shows.
    pub fn new(pairs: Vec<(&'static str, String)>) -> Self {
        Changes(pairs)
    }

    /// The names and values in argument order.
    pub fn iter(&self) -> impl Iterator<Item = (&'static str, &str)> {
        self.0.iter().map(|(name, value)| (*name, value.as_str()))
    }

    /// Whether no option changes.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}
