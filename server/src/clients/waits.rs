//! Everything that a connection can wait for, and one wait list for each reason.
//!
//! A connection registers with [`WaitLists::add`] and sleeps. The code that ends the wait calls [`WaitLists::wake`]. The
//! connection then checks its condition again, and registers again if it must, so an early wake-up is harmless.

use std::cell::Cell;
use std::rc::Rc;

use super::client::Client;

/// The reason why a connection waits. It can have several at once, because earlier replies wait while a command does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wait {
    /// The oldest reply waits until the barrier reaches its lsn.
    Barrier,
    /// The next command waits for log space, for a spill, or for the open group to be submitted.
    LogSpace,
    /// The next command waits for results from the disk.
    Load,
    /// The next command waits for the end of `CLIENT PAUSE` or of a switchover, or for its slot.
    Pause,
    /// A reply or a WAIT waits for acks from replicas.
    Replicas,
    /// SAVE, FAILOVER, NODES or SHARDS waits for its result. This variant stays last, because it gives the number of lists.
    Background,
}

const LISTS: usize = Wait::Background as usize + 1;

impl Wait {
    /// The reasons for which INFO and CLIENT LIST show a client as blocked.
    pub(super) const BLOCKING: [Wait; 4] = [Wait::LogSpace, Wait::Load, Wait::Pause, Wait::Replicas];

    /// Whether a command can wait this way without limit. The connection then discards it when the client leaves.
    pub(crate) fn is_unbounded(self) -> bool {
        // WAIT has run already, and its client gets a short time to read the reply.
        self == Wait::Pause
    }
}

/// A client's index in each list that contains it.
#[derive(Debug, Default)]
pub(super) struct Slots([Cell<Option<u32>>; LISTS]);

impl Slots {
    pub(super) fn contains(&self, wait: Wait) -> bool {
        self.0[wait as usize].get().is_some()
    }
}

struct Waiter {
    /// The lsn for the barrier, and otherwise the order of arrival.
    position: u64,
    client: Rc<Client>,
}

impl Waiter {
    fn set_index(&self, list: usize, index: Option<usize>) {
        let index = index.map(|index| u32::try_from(index).expect("each waiter has a descriptor"));
        self.client.slots.0[list].set(index);
    }
}

/// The waiting clients. Adding or removing one takes constant time.
#[derive(Default)]
pub struct WaitLists([Vec<Waiter>; LISTS]);

impl WaitLists {
    /// Registers `client`, or changes its position.
    #[inline]
    pub fn add(&mut self, wait: Wait, client: &Rc<Client>, position: u64) {
        let list = &mut self.0[wait as usize];
        if let Some(index) = client.slots.0[wait as usize].get() {
            list[index as usize].position = position;
            return;
        }
        let client = Rc::clone(client);
        let waiter = Waiter { position, client };
        waiter.set_index(wait as usize, Some(list.len()));
        list.push(waiter);
    }

    /// Removes `client` from one list without waking it.
    pub fn remove(&mut self, wait: Wait, client: &Client) {
        self.remove_from(wait as usize, client);
    }

    pub(super) fn remove_everywhere(&mut self, client: &Client) {
        (0..LISTS).for_each(|list| self.remove_from(list, client));
    }

    fn remove_from(&mut self, list: usize, client: &Client) {
        if let Some(index) = client.slots.0[list].take().map(|index| index as usize) {
            self.0[list].swap_remove(index);
            self.0[list]
                .get(index)
                .inspect(|moved| moved.set_index(list, Some(index)));
        }
    }

    /// Wakes and removes all clients of one list, lowest position first.
    #[inline]
    pub fn wake(&mut self, wait: Wait) {
        // Every commit group wakes several lists, which are usually empty.
        if self.count(wait) > 0 {
            self.0[wait as usize].sort_by_key(|waiter| waiter.position);
            self.wake_up_to(wait, u64::MAX);
        }
    }

    /// Wakes and removes the clients whose position is at most `limit`.
    pub(super) fn wake_up_to(&mut self, wait: Wait, limit: u64) {
        let mut kept = 0;
        self.0[wait as usize].retain(|waiter| {
            let stays = waiter.position > limit;
            waiter.set_index(wait as usize, stays.then_some(kept));
            kept += usize::from(stays);
            if !stays {
                waiter.client.wake();
            }
            stays
        });
    }

    /// The number of clients in one list.
    pub(super) fn count(&self, wait: Wait) -> usize {
        self.0[wait as usize].len()
    }
}
