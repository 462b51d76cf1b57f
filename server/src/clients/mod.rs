//! All clients: their buffer memory and their wait lists.
//!
//! [`Clients::sweep`] checks the timeouts once a second, so idle connections need no timers.
//!
//! Clients are indexed by buffer size. At `client-buffers-total`, every read needs the largest client, and a linear
//! search over ten thousand clients would be too slow.

mod client;
mod descriptors;
mod log;
mod login;
mod messages;
mod output_buffer;
mod pause;
mod permits;
mod redirects;
mod settings;
mod waits;

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::{Duration, Instant};

use idem_protocol::lsn::Lsn;
use idem_protocol::resp::Protocol;

pub use self::client::{
    BackgroundResult, Client, DropReason, Endpoint, FULL_AFTER, PARTIAL_AFTER, STUCK_AFTER, UNIX_ADDRESS,
};
pub(crate) use self::descriptors::{
    METRICS_CONNECTIONS_MAX, PEER_HANDSHAKES_MAX, SHARD_LINKS_MAX, client_bounds, clients_allowed,
    clients_possible,
};
pub use self::log::{ClientLine, ClientLog};
pub use self::login::Login;
use self::login::PendingLogins;
use self::messages::WakeList;
pub use self::messages::{Drained, PubSubQueue};
pub use self::output_buffer::OutputBuffer;
pub use self::pause::Pause;
pub use self::permits::{Bounds, Permits, Socket};
pub use self::settings::{ClientState, Quorum};
pub use self::waits::{Wait, WaitLists};
use crate::acl::User;
use crate::pubsub::Publication;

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
    /// Subscribers with new messages. `Client::wake_scheduled` prevents duplicates.
    wake_list: WakeList,
    /// The last ticket issued.
    tickets: u64,
    pending_logins: PendingLogins,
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
            wake_list: WakeList::default(),
            tickets: 0,
            pending_logins: PendingLogins::default(),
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

    /// Whether evicted clients still hold memory above the limit. They free it when their tasks next run. Until then,
    /// no connection may grow its buffers: thousands of other tasks could run first.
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
        self.pending_logins.set_user(client.id, &client.login, user);
    }

    /// Disconnects a client that has not logged in, to make room at `maxclients`. Returns its id.
    pub(crate) fn displace(&self, maxclients: usize) -> Option<u64> {
        let id = self.pending_logins.displaceable(maxclients)?;
        self.all.get(&id)?.disconnect(DropReason::Displaced);
        Some(id)
    }

    /// Removes a client and its wait list entries.
    pub fn remove(&mut self, client: &Rc<Client>) {
        self.set_buffers(client, 0, 0);
        self.all.remove(&client.id);
        self.pending_logins.remove(client.id, &client.login);
        self.waits.remove_everywhere(client);
    }

    /// Records a client's buffer sizes. If the total grows beyond the limit, the largest clients are evicted. That may
    /// include this one.
    pub fn set_buffers(&mut self, client: &Client, input_bytes: usize, output_bytes: usize) {
        let (before, after) = (
            client.set_buffers(input_bytes, output_bytes),
            input_bytes + output_bytes,
        );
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

    /// Queues a message for a subscriber and schedules its wake-up. Returns the bytes charged. A subscriber whose queue
    /// exceeds `bytes_max` is disconnected.
    fn deliver(&mut self, client: &Client, frame: &Rc<[u8]>, lsn: Lsn, bytes_max: usize) -> usize {
        if client.dropped().is_some() {
            return 0;
        }
        let cost = PubSubQueue::cost(frame.len());
        client.messages.push(frame, lsn);
        if client.messages.bytes() > bytes_max {
            client.messages.clear();
            client.disconnect(DropReason::OutputLimit);
            return cost;
        }
        self.set_buffers(client, client.input_bytes.get(), client.output_bytes.get() + cost);
        if !client.wake_scheduled.replace(true) {
            self.wake_list.push(client.id);
        }
        cost
    }

    /// Queues a message for the client ids of each pattern. Returns the newly scheduled subscribers and the queued bytes.
    pub fn publish<'p>(
        &mut self,
        publication: &Publication,
        receivers: impl Iterator<Item = (Option<&'p [u8]>, &'p [u64])>,
        lsn: Lsn,
        bytes_max: usize,
    ) -> (usize, usize) {
        let (mut subscribers, mut message_bytes) = (0, 0);
        for (pattern, ids) in receivers {
            // Encode the message at most once per protocol.
            let (mut resp2, mut resp3) = (None, None);
            for id in ids {
                let Some(client) = self.get(*id).map(Rc::clone) else {
                    continue;
                };
                let protocol = client.session.borrow().protocol;
                let frame = match protocol {
                    Protocol::Resp2 => &mut resp2,
                    Protocol::Resp3 => &mut resp3,
                };
                let frame = frame.get_or_insert_with(|| Rc::from(publication.encode(pattern, protocol)));
                subscribers += usize::from(!client.wake_scheduled.get());
                message_bytes += self.deliver(&client, frame, lsn, bytes_max);
            }
        }
        (subscribers, message_bytes)
    }

    /// Makes a publisher wait for the wake-ups that are scheduled now. Later messages do not delay it.
    pub fn wait_for_subscribers(&mut self, publisher: &Rc<Client>) {
        if self.wake_list.woken() < self.wake_list.end() {
            self.waits.add(Wait::Subscribers, publisher, self.wake_list.end());
        }
    }

    /// Wakes one batch of subscribers, and then the publishers that waited for them. Returns true if more remain.
    pub fn wake_subscribers(&mut self) -> bool {
        let has_more = self.wake_list.wake_batch(|id| {
            if let Some(client) = self.all.get(&id) {
                client.wake_scheduled.set(false);
                client.wake();
            }
        });
        self.waits.wake_up_to(Wait::Subscribers, self.wake_list.woken());
        has_more
    }

    /// The message bytes that a publisher may queue for this many subscribers before it yields.
    ///
    /// The budget amortizes each subscriber's system call. It is also a small fraction of the free buffer memory.
    /// Otherwise, consecutive publishers could reach the limit before any subscriber has had a chance to read.
    pub fn publish_budget(&self, subscribers: usize) -> usize {
        const BYTES_MIN: usize = 256 << 10;
        const BYTES_PER_SUBSCRIBER: usize = 16 << 10;
        let free = self.buffers_limit.saturating_sub(self.buffers_total);
        subscribers
            .saturating_mul(BYTES_PER_SUBSCRIBER)
            .max(BYTES_MIN)
            .min(free / 64)
    }

    /// Changes `client-buffers-total`, in bytes, and evicts clients if necessary.
    pub fn set_buffers_limit(&mut self, bytes: usize) {
        self.buffers_limit = bytes;
        self.drop_largest();
    }

    /// Evicts the largest clients until the rest are within the limit.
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
            largest.messages.clear();
            largest.disconnect(DropReason::BuffersTotal);
        }
    }

    /// Registers the client to be woken when the barrier reaches `lsn`.
    #[inline]
    pub fn wait_for_barrier(&mut self, client: &Rc<Client>, lsn: Lsn) {
        let wait = if client.is_subscribed() {
            Wait::SubscriberBarrier
        } else {
            Wait::Barrier
        };
        self.waits.add(wait, client, lsn.get());
    }

    /// Wakes the clients whose oldest reply the barrier has released.
    pub fn barrier_moved(&mut self, barrier: Lsn) {
        let before = self.waits.count(Wait::Barrier);
        self.waits.wake_up_to(Wait::Barrier, barrier.get());
        self.waits.wake_up_to(Wait::SubscriberBarrier, barrier.get());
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
