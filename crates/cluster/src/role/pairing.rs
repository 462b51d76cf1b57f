//! What a server outside a cluster remembers of its pair: the replicas that it waits for as the primary, and whether
//! its primary counts it as a replica. The control file stores both.
//!
//! | event | the number in effect | the stored number |
//! |---|---|---|
//! | a start | the configured one, or with `auto` the stored one | a configured one of 1 or more |
//! | a replica has newly caught up | rises to the count of replicas that are caught up now, but not above a configured number | follows |
//! | `CONFIG SET sync-replicas N` | N | N, unless it is 0 |
//! | a promotion | with `auto`, 1 | 1, or a configured one that is higher |
//! | `REPLICAOF NO ONE SINGLE` | 0 | 0 |
//!
//! The number in effect never falls by itself, because a primary cannot tell a dead replica from one that has been promoted. It counts only the
//! replicas that are caught up at one time, so a rebuilt replica takes the place of its predecessor.
//!
//! # A replaced replica
//!
//! The predecessor still has the primary's address. If its successor has been promoted, and the two old servers return, they would
//! form a second pair. Under `auto`, a replica that has been replaced or retired therefore counts again only beside all present
//! replicas, or while the operator lets the primary serve alone.

use std::time::Duration;

use idem_protocol::NodeId;
use idem_protocol::control::Control;

/// Each attempt to store blocks the clients for two syncs.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// A replica that was replaced before this many others is taken for a new one.
const REPLACED_MAX: usize = 64;

/// The fields of the control file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PairMarks {
    /// See [`Control::sync_replicas`].
    sync_replicas: u8,
    /// See [`Control::is_counted`].
    is_counted: bool,
    /// See [`Control::present_replicas`].
    present: Vec<NodeId>,
    /// See [`Control::replaced_replicas`].
    replaced: Vec<NodeId>,
}

impl PairMarks {
    pub(super) fn of(control: &Control) -> PairMarks {
        PairMarks {
            sync_replicas: control.sync_replicas,
            is_counted: control.is_counted,
            present: control.present_replicas.clone(),
            replaced: control.replaced_replicas.clone(),
        }
    }

    /// The old primary may still run, or return. A server that waits for a replica of its own cannot serve beside it by accident.
    /// An external replica has no such partner, because it is promoted only when its whole cluster is lost.
    pub(super) fn promote(&mut self, has_followed_cluster: bool) {
        self.sync_replicas = u8::from(!has_followed_cluster);
        self.is_counted = false;
        // Other primaries have served since, so even a replaced replica may be this primary's first.
        self.replace_present(Vec::new());
    }

    fn replace_present(&mut self, new: Vec<NodeId>) {
        let earlier = std::mem::replace(&mut self.present, new);
        self.replaced.splice(..0, earlier);
        self.replaced.retain(|node| !self.present.contains(node));
        self.replaced.truncate(REPLACED_MAX);
    }

    pub(super) fn apply(&self, control: &mut Control) {
        control.sync_replicas = self.sync_replicas;
        control.is_counted = self.is_counted;
        control.present_replicas.clone_from(&self.present);
        control.replaced_replicas.clone_from(&self.replaced);
    }
}

/// An operator's change of the number of replicas that replies wait for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SyncChange {
    /// `CONFIG SET sync-replicas N`.
    Set(u8),
    /// `CONFIG SET sync-replicas auto` returns to the stored number.
    Restore,
    /// `REPLICAOF NO ONE SINGLE`.
    Single,
}

#[derive(Debug, Default)]
pub(super) struct Pairing {
    /// The number in the configuration. `None` is `auto`.
    configured: Option<u8>,
    required: u8,
    wanted: PairMarks,
    stored: PairMarks,
    retry_at: Duration,
}

impl Pairing {
    pub(super) fn new(control: &Control) -> Pairing {
        let stored = PairMarks::of(control);
        Pairing {
            wanted: stored.clone(),
            stored,
            ..Pairing::default()
        }
    }

    /// A configured number is stored too, so that the pair stays synchronous when the operator removes the option.
    pub(super) fn start(&mut self, configured: Option<u8>) {
        self.configured = configured;
        self.change(configured.map_or(SyncChange::Restore, SyncChange::Set));
    }

    pub(super) fn change(&mut self, change: SyncChange) {
        match change {
            SyncChange::Set(0) => self.required = 0,
            SyncChange::Set(number) => (self.required, self.wanted.sync_replicas) = (number, number),
            SyncChange::Restore => self.required = self.wanted.sync_replicas,
            SyncChange::Single => (self.required, self.wanted.sync_replicas) = (0, 0),
        }
    }

    /// A replica has newly caught up, and is one of `caught_up`. Returns true if the number has risen.
    pub(super) fn raise(&mut self, caught_up: usize) -> bool {
        let caught_up = u8::try_from(caught_up).expect("the links are limited");
        let number = self.configured.map_or(caught_up, |limit| limit.min(caught_up));
        let rises = number > self.required;
        if rises {
            self.change(SyncChange::Set(number));
        }
        rises
    }

    /// If exactly as many replicas are `caught_up` as the replies need, they have taken the place of all earlier ones.
    pub(super) fn note_caught_up(&mut self, caught_up: impl Iterator<Item = NodeId> + Clone) {
        let (present, count) = (&self.wanted.present, caught_up.clone().count());
        let is_unchanged = count == present.len() && caught_up.clone().all(|node| present.contains(&node));
        if count > 0 && count == usize::from(self.required) && !is_unchanged {
            self.wanted.replace_present(caught_up.collect());
        }
    }

    /// After a switch, the `primary` can be this server's replica, so a promotion must list it as replaced.
    pub(super) fn note_primary(&mut self, primary: NodeId) {
        self.wanted.replace_present(vec![primary]);
    }

    /// Whether `node` must not count by itself. With a number in the configuration, any replica may.
    pub(super) fn has_replaced(&self, node: NodeId) -> bool {
        self.is_auto() && self.wanted.replaced.contains(&node)
    }

    /// Whether a replaced replica may begin to count beside those that are `caught_up`.
    pub(super) fn readmits(&self, caught_up: impl Iterator<Item = NodeId>) -> bool {
        let present = &self.wanted.present;
        self.required == 0 || caught_up.filter(|node| present.contains(node)).count() == present.len()
    }

    /// The control file has the new marks already, because they are stored together with the role.
    pub(super) fn promote(&mut self, has_followed_cluster: bool) {
        self.wanted.promote(has_followed_cluster);
        self.stored.promote(has_followed_cluster);
        self.change(match self.is_auto() {
            true => SyncChange::Restore,
            false => SyncChange::Set(self.required),
        });
    }

    pub(super) fn set_counted(&mut self, is_counted: bool) {
        self.wanted.is_counted = is_counted;
    }

    pub(super) fn is_auto(&self) -> bool {
        self.configured.is_none()
    }

    /// The number in effect.
    pub(super) fn required(&self) -> u8 {
        self.required
    }

    pub(super) fn stored_number(&self) -> u8 {
        self.stored.sync_replicas
    }

    /// Whether a restart of this primary would wait for a replica.
    pub(super) fn belongs_to_pair(&self) -> bool {
        self.configured.unwrap_or(self.stored.sync_replicas) > 0
    }

    /// Whether this replica's primary has said that it counts.
    pub(super) fn is_counted(&self) -> bool {
        self.wanted.is_counted && self.stored.is_counted
    }

    /// Whether the control file is up to date.
    pub(super) fn is_stored(&self) -> bool {
        self.wanted == self.stored
    }

    /// The marks that are due to be stored.
    pub(super) fn due_marks(&self, now: Duration) -> Option<PairMarks> {
        (!self.is_stored() && now >= self.retry_at).then(|| self.wanted.clone())
    }

    pub(super) fn note_stored(&mut self, marks: &PairMarks) {
        self.stored.clone_from(marks);
    }

    pub(super) fn retry_later(&mut self, now: Duration) {
        self.retry_at = now + RETRY_AFTER;
    }
}
