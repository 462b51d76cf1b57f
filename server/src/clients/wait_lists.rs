//! One list of waiting clients for each [`Wait`].
//!
//! A connection registers with [`WaitLists::add`] and sleeps. The code that ends the wait calls [`WaitLists::wake`]. The
//! connection then checks its condition again, and registers again if it must, so an early wake-up is harmless.

use std::rc::Rc;

use super::client::Client;
use super::waits::{LISTS, Wait};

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
            if let Some(moved) = self.0[list].get(index) {
                moved.set_index(list, Some(index));
            }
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
        let list = &mut self.0[wait as usize];
        let mut remaining = 0;
        for waiter in list.iter() {
            if waiter.position > limit {
                waiter.set_index(wait as usize, Some(remaining));
                remaining += 1;
            } else {
                waiter.set_index(wait as usize, None);
                waiter.client.wake();
            }
        }
        list.retain(|waiter| waiter.position > limit);
    }

    /// The number of clients in one list.
    pub(super) fn count(&self, wait: Wait) -> usize {
        self.0[wait as usize].len()
    }
}
