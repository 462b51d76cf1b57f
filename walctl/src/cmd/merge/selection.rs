//! The flags that choose the records of a merge, and the operator's statements about them.

use idem_protocol::UnixMs;

/// The records that the operator has asked for.
#[derive(Clone, Copy, Default)]
pub(super) struct Selection<'a> {
    pub(super) prefix: &'a [u8],
    pub(super) undelete_since: Option<UnixMs>,
    /// The operator knows of the removals that the merge leaves out.
    pub(super) no_undelete: bool,
    /// The operator knows that the lost primary has written nothing after the source's end.
    pub(super) is_original: bool,
}

impl Selection<'_> {
    /// Whether a deletion at `time` is a loss, and not one that the operator has called intended.
    pub(super) fn counts_deletion_at(&self, time: UnixMs) -> bool {
        !self.no_undelete || self.undelete_since.is_some_and(|since| time >= since)
    }

    /// Whether the merge undoes a removal of `key` at `time`.
    pub(super) fn undeletes(&self, key: &[u8], time: UnixMs) -> bool {
        key.starts_with(self.prefix) && self.undelete_since.is_some_and(|since| time >= since)
    }
}
