//! Notices the changes of the living primary that Sentinel clients must learn of.

use idem_protocol::{Address, NodeId};

use super::effect::{Announcement, Effect};
use super::local::Local;
use crate::register::Topology;

#[derive(Debug, Default)]
pub(super) struct Announcer {
    /// The last living primary.
    last: Option<(NodeId, Address)>,
    is_down: bool,
    /// This node is the living primary.
    pub(super) is_serving: bool,
}

impl Announcer {
    /// `is_alive` says whether the register's primary works.
    pub(super) fn check(&mut self, topology: &Topology, is_alive: bool, local: &mut Local) {
        let primary = topology.register.primary;
        let announcement = match &self.last {
            Some((last, address)) if *last == primary => {
                let was_alive = !self.is_down;
                self.is_down = !is_alive;
                match (was_alive, is_alive) {
                    (true, false) => Announcement::Down(address.clone()),
                    (false, true) => Announcement::Up(address.clone()),
                    _ => return,
                }
            }
            _ => {
                let Some(new) = topology.address_of(primary).filter(|_| is_alive) else {
                    return;
                };
                self.is_down = false;
                let Some((_, old)) = self.last.replace((primary, new.clone())) else {
                    return;
                };
                Announcement::Switched { old, new }
            }
        };
        local.emit(Effect::Announce(announcement));
    }
}
