//! Notices the changes of the living primary that Sentinel clients must learn of.

use idem_protocol::Address;

use super::effect::{Announcement, Effect};
use super::local::Local;

#[derive(Debug, Default)]
pub(super) struct Announcer {
    /// The primary that clients know.
    last: Option<Address>,
    is_down: bool,
    /// This node is the living primary.
    is_serving: bool,
}

impl Announcer {
    /// Begins with the primary that the clients may know from before this start.
    pub(super) fn after(last: Address) -> Announcer {
        Announcer {
            last: Some(last),
            is_down: true,
            is_serving: false,
        }
    }

    pub(super) fn last(&self) -> Option<&Address> {
        self.last.as_ref()
    }

    /// `is_alive` says whether `primary` works.
    pub(super) fn check(&mut self, primary: Option<Address>, is_alive: bool, local: &mut Local) {
        let Some(primary) = primary else { return };
        let announcement = if self.last.as_ref() == Some(&primary) {
            let was_alive = !std::mem::replace(&mut self.is_down, !is_alive);
            match (was_alive, is_alive) {
                (true, false) => Announcement::Down(primary),
                (false, true) => Announcement::Up(primary),
                _ => return,
            }
        } else if is_alive {
            self.is_down = false;
            let Some(old) = self.last.replace(primary.clone()) else {
                return;
            };
            Announcement::Switched { old, new: primary }
        } else {
            return;
        };
        local.emit(Effect::Announce(announcement));
    }

    /// Notes whether this node is the living primary. Returns true if that has changed.
    pub(super) fn set_serving(&mut self, is_serving: bool) -> bool {
        std::mem::replace(&mut self.is_serving, is_serving) != is_serving
    }
}
