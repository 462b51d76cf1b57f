//! All clients: their buffer memory and their wait lists.
//!
//! Each client's buffers are bounded, but ten thousand clients can still exhaust the memory together. Each connection therefore
//! reports its sizes, and above `client-buffers-total` the largest clients are evicted. They are indexed by size, because at
//! that limit every read needs the largest one.
//!
//! An eviction only marks the client. Its task frees the memory when it next runs, and thousands of other tasks can run first.
//! Two totals follow from that. `retained_bytes` omits evicted clients, and decides whether to evict another one, so that one
//! excess does not evict many. `buffers_total` includes them, and while it is above the limit, all connections yield instead of
//! growing their buffers. The cost is a pause of all clients until the evicted tasks have run.
//!
//! [`Clients::sweep`] checks the timeouts once a second, so idle connections need no timers.

mod audit;
mod client;
mod log;
mod login;
mod output_buffer;
mod pause;
mod permits;
mod redirects;
mod wait_lists;
mod waits;

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::{Duration, Instant};

use idem_protocol::lsn::Lsn;

pub(crate) use self::audit::{Action, Actor, AuditLog};
pub use self::client::{
    BackgroundResult, Client, ClientState, DropReason, Endpoint, FULL_AFTER, PARTIAL_AFTER, STUCK_AFTER,
};
pub use self::log::{ClientLine, ClientLog};
pub(crate) use self::login::LOGIN_LIMITS;
pub use self::login::Login;
use self::login::Logins;
pub use self::output_buffer::OutputBuffer;
pub use self::pause::Pause;
pub use self::permits::{Bounds, Permits, Socket};
pub(crate) use self::permits::{
    METRICS_CONNECTIONS_MAX, PEER_HANDSHAKES_MAX, SHARD_LINKS_MAX, client_bounds, clients_allowed,
    clients_possible,
};
pub use self::wait_lists::WaitLists;
pub use self::waits::Wait;
use crate::acl::User;
use crate::pubsub::Channel;

/// All connections.
pub struct Clients {
    all: BTreeMap<u64, Rc<Client>>,
    next_id: u64,
    buffers_total: usize,
    buffers_limit: usize,
    /// `(bytes, id)` of clients that have buffers and are not yet evicted. The last entry is evicted first.
    by_size: BTreeSet<(usize, u64)>,
    /// Sum of `by_size`.
    retained_bytes: usize,
    /// The clients that sleep until an event.
    pub waits: WaitLists,
    /// The clients that waited for the barrier before it last released one.
    barrier_waiters_before: usize,
    /// The last ticket issued.
    tickets: u64,
    /// The clients without a user, and those above `maxclients`.
    pub(crate) logins: Logins,
}

impl Clients {
    /// Creates an empty set. `buffers_limit` is `client-buffers-total` in bytes.
    pub fn new(buffers_limit: usize) -> Clients {
        Clients {
            all: BTreeMap::new(),
            next_id: 1,
            buffers_total: 0,
            buffers_limit,
            by_size: BTreeSet::new(),
            retained_bytes: 0,
            waits: WaitLists::default(),
            barrier_waiters_before: 0,
            tickets: 0,
            logins: Logins::default(),
        }
    }

    /// An empty set for the next run. Its ids continue, so that a late `CLIENT KILL ID` cannot hit another client.
    pub(crate) fn successor(&self) -> Clients {
        Clients {
            next_id: self.next_id,
            ..Clients::new(self.buffers_limit)
        }
    }

    /// Number of connections.
    pub fn len(&self) -> usize {
        self.all.len()
    }

    /// Whether no client is connected.
    pub fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// Looks up a client by id.
    pub fn get(&self, id: u64) -> Option<&Rc<Client>> {
        self.all.get(&id)
    }

    /// Memory of all buffers, in bytes.
    pub fn buffers_bytes(&self) -> usize {
        self.buffers_total
    }

    /// Whether evicted clients still hold memory above the limit. No connection may grow its buffers meanwhile.
    pub fn are_over_limit(&self) -> bool {
        self.buffers_total > self.buffers_limit
    }

    /// INFO's `blocked_clients`.
    pub fn blocked_count(&self) -> usize {
        Wait::BLOCKING.iter().map(|wait| self.waits.count(*wait)).sum()
    }

    /// Registers a new connection.
    pub fn add(&mut self, endpoint: impl Into<Endpoint>, now: Instant) -> Rc<Client> {
        let client = Rc::new(Client::new(self.next_id, endpoint.into(), now));
        self.next_id += 1;
        self.all.insert(client.id, Rc::clone(&client));
        client
    }

    /// Sets a client's user. With `None`, the client must log in.
    pub fn set_user(&mut self, client: &Client, user: Option<Rc<User>>) {
        self.logins.set_user(client.id, &client.login, user);
    }

    /// Removes a client and its wait list entries.
    pub fn remove(&mut self, client: &Rc<Client>) {
        self.set_buffers(client, 0, 0);
        self.all.remove(&client.id);
        self.logins.remove(client.id, &client.login);
        self.waits.remove_everywhere(client);
    }

    /// Records a client's buffer sizes. If the total grows beyond the limit, the largest clients are evicted. That may
    /// include this one.
    pub fn set_buffers(&mut self, client: &Client, input_bytes: usize, output_bytes: usize) {
        let before = client.set_buffers(input_bytes, output_bytes);
        let after = input_bytes + output_bytes;
        self.buffers_total = self.buffers_total - before + after;
        if client.evicted.get() {
            return;
        }
        if before > 0 {
            self.by_size.remove(&(before, client.id));
        }
        if after > 0 {
            self.by_size.insert((after, client.id));
        }
        self.retained_bytes = self.retained_bytes - before + after;
        if after > before {
            self.drop_largest();
        }
    }

    /// The clients that are not marked for disconnection, in id order. `only` restricts the result to one id.
    pub fn active(&self, only: Option<u64>) -> impl Iterator<Item = &Client> {
        let ids = only.map_or(0..=u64::MAX, |id| id..=id);
        self.all
            .range(ids)
            .map(|(_, client)| &**client)
            .filter(|client| client.dropped().is_none())
    }

    /// Sends an announcement to its subscribers. It reveals no data, so it does not wait for the barrier.
    pub(crate) fn publish(&self, channel: Channel, message: &str) {
        for client in self.active(None).filter(|client| client.is_subscribed()) {
            let protocol = client.session.borrow().protocol;
            client
                .state
                .borrow_mut()
                .subscriber
                .deliver(channel, message, protocol);
            client.wake();
        }
    }

    /// Changes `client-buffers-total`, in bytes, and evicts clients if necessary.
    pub fn set_buffers_limit(&mut self, bytes: usize) {
        self.buffers_limit = bytes;
        self.drop_largest();
    }

    fn drop_largest(&mut self) {
        while self.retained_bytes > self.buffers_limit {
            let (bytes, id) = self
                .by_size
                .pop_last()
                .expect("a positive total has at least one client");
            self.retained_bytes -= bytes;
            let largest = self.all.get(&id).expect("a removed client is not in by_size");
            // A client that is already marked keeps its first reason.
            largest.evicted.set(true);
            largest.disconnect(DropReason::BuffersTotal);
        }
    }

    /// Registers the client to be woken when the barrier reaches `lsn`.
    #[inline]
    pub fn wait_for_barrier(&mut self, client: &Rc<Client>, lsn: Lsn) {
        self.waits.add(Wait::Barrier, client, lsn.get());
    }

    /// Wakes the clients whose oldest reply the barrier has released.
    pub fn barrier_moved(&mut self, barrier: Lsn) {
        let before = self.waits.count(Wait::Barrier);
        self.waits.wake_up_to(Wait::Barrier, barrier.get());
        if self.waits.count(Wait::Barrier) < before {
            self.barrier_waiters_before = before;
        }
    }

    /// Whether at least half as many clients wait for the barrier as before its last release. Group gathering stops at
    /// this point.
    pub fn half_waits_for_barrier(&self) -> bool {
        self.waits.count(Wait::Barrier) * 2 >= self.barrier_waiters_before
    }

    /// Registers a client whose command cannot run yet. A retried command keeps its place in the order of arrival, so
    /// that a busy client cannot starve it.
    pub fn wait_in_order(&mut self, wait: Wait, client: &Rc<Client>, is_retry: bool) {
        if !is_retry {
            self.tickets += 1;
            client.ticket.set(self.tickets);
        }
        self.waits.add(wait, client, client.ticket.get());
    }

    /// Ends one wait of one client.
    pub fn end_wait(&mut self, wait: Wait, client: &Client) {
        self.waits.remove(wait, client);
        client.wake();
    }

    /// Ends the [`Wait::Background`] of a client, if it is still connected.
    pub fn finish_background(&mut self, id: u64, result: BackgroundResult) {
        self.reply_to_background(id, result.map_err(|text| format!("ERR {text}")));
    }

    /// Like [`Clients::finish_background`], for an error that begins with its own code.
    pub fn reply_to_background(&mut self, id: u64, result: Result<(), impl ToString>) {
        if let Some(client) = self.all.get(&id) {
            self.waits.remove(Wait::Background, client);
            client.set_background_result(result.map_err(|error| error.to_string()));
        }
    }

    /// Disconnects the clients that have timed out.
    pub fn sweep(&self, now: Instant, idle_after: Duration) {
        for client in self.all.values() {
            if let Some(reason) = client.overdue(now, idle_after) {
                client.disconnect(reason);
            }
        }
    }

    /// Wakes every client.
    pub fn wake_all(&self) {
        for client in self.all.values() {
            client.wake();
        }
    }

    /// Disconnects every client.
    pub fn drop_all(&self, reason: DropReason) {
        for client in self.all.values() {
            client.disconnect(reason);
        }
    }
}

#[cfg(test)]
mod tests;
