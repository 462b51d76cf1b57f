//! One performance target and its outcome.

/// One row of the table.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Target {
    pub(super) row: String,
    pub(super) requirement: String,
    pub(super) measured: String,
    /// `None`: not measured.
    pub(super) ok: Option<bool>,
}

impl Target {
    /// Whether the target was measured and missed.
    pub(crate) fn is_missed(&self) -> bool {
        self.ok == Some(false)
    }
}

/// `measured` is the formatted result and whether it meets the target.
pub(super) fn line(
    row: impl Into<String>,
    requirement: impl Into<String>,
    measured: Option<(String, bool)>,
) -> Target {
    let (measured, ok) = measured.map_or(("–".to_owned(), None), |(text, ok)| (text, Some(ok)));
    Target {
        row: row.into(),
        requirement: requirement.into(),
        measured,
        ok,
    }
}
