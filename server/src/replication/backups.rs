//! Remembers when each backup has last confirmed a state to this process.
//!
//! Each full copy of a backup has a new id, and a backup that has moved has one too. A new id therefore takes the place of a backup
//! whose link has ended, so the list is as long as the most backups that were connected at one time.

use std::time::{Duration, Instant};

use idem_cluster::role::LinkId;
use idem_protocol::NodeId;

#[derive(Debug, Default)]
pub(crate) struct Backups(Vec<Confirmation>);

#[derive(Debug)]
pub(crate) struct Confirmation {
    pub(crate) node: NodeId,
    pub(crate) link: LinkId,
    /// The backup has every record that a reply had revealed at this time.
    pub(crate) at: Instant,
}

impl Backups {
    pub(crate) fn confirm(&mut self, new: Confirmation, is_open: impl Fn(LinkId) -> bool) {
        // A backup that has just made a new copy must take its own place, and not that of one that has been away for long.
        let place = self
            .0
            .iter_mut()
            .filter(|old| old.node == new.node || !is_open(old.link))
            .max_by_key(|old| (old.node == new.node, old.at));
        match place {
            Some(old) => *old = new,
            None => self.0.push(new),
        }
    }

    /// The age of each backup's state.
    pub(crate) fn ages(&self) -> impl Iterator<Item = Duration> {
        self.0.iter().map(|backup| backup.at.elapsed())
    }
}
