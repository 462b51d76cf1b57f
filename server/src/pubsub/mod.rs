//! The Pub/Sub registry: channels, patterns and their subscribers.
//!
//! A *receiver* is one subscription that matches a message. A client with a matching channel and two matching patterns
//! gets the message three times.
//!
//! # Invariants
//!
//! 1. The registry contains only names that have a subscriber, and only clients that have a subscription.
//! 2. A client's [`Subscriber`] counts match the registry. One call changes both.
//! 3. Each name is stored once, but charged in full to each subscriber.
//! 4. Receivers are ordered: channel first, then each pattern, and within each by client id.
//!
//! Messages are not stored for later subscribers. Sharded channels are not supported.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use idem_protocol::command::args::Glob;
use idem_protocol::resp::Protocol;
use idem_protocol::resp::encode::{Reply, encode};
use smallvec::SmallVec;

pub use self::subscriber::{SUBSCRIPTIONS_BYTES_MAX, Subscriber, Topic, subscription_bytes};

mod subscriber;

/// Maximum distinct patterns over all clients. Every PUBLISH matches its channel against all of them. The limit exceeds
/// the default `maxclients`.
pub const PATTERNS_MAX: usize = 16_384;

/// Maximum pattern-matching work per command or transaction, under 0.1 s. See [`PubSub::matching_steps`].
pub const MATCHING_STEPS_MAX: usize = 64 << 20;

type Name = Arc<[u8]>;

/// Sorted client ids. Ids increase, so most inserts append.
#[derive(Clone, Debug, Default)]
struct Ids(SmallVec<[u64; 2]>);

impl Ids {
    fn insert(&mut self, id: u64) {
        if let Err(index) = self.0.binary_search(&id) {
            self.0.insert(index, id);
        }
    }

    fn remove(&mut self, id: u64) {
        if let Ok(index) = self.0.binary_search(&id) {
            self.0.remove(index);
        }
    }
}

/// The length of a pattern from its first star. Only this part can be retried at every byte of a channel. An escaped
/// star also counts.
pub(crate) fn backtracking_len(pattern: &[u8]) -> usize {
    let star = pattern.iter().position(|byte| *byte == b'*');
    star.map_or(0, |star| pattern.len() - star)
}

/// An upper bound of the steps to match a name of `len` bytes against one pattern.
pub(crate) fn steps(len: usize, backtracking_len: usize) -> usize {
    len.saturating_mul(backtracking_len.min(len))
}

#[derive(Clone, Debug)]
struct Pattern {
    glob: Glob,
    ids: Ids,
}

/// The subscriptions of one client.
#[derive(Clone, Debug, Default)]
struct Subscriptions {
    channels: BTreeSet<Name>,
    patterns: BTreeSet<Name>,
}

impl Subscriptions {
    fn names(&self, topic: Topic) -> &BTreeSet<Name> {
        match topic {
            Topic::Channel => &self.channels,
            Topic::Pattern => &self.patterns,
        }
    }

    fn names_mut(&mut self, topic: Topic) -> &mut BTreeSet<Name> {
        match topic {
            Topic::Channel => &mut self.channels,
            Topic::Pattern => &mut self.patterns,
        }
    }
}

/// The subscriptions of all clients.
#[derive(Clone, Debug, Default)]
pub struct PubSub {
    channels: BTreeMap<Name, Ids>,
    patterns: BTreeMap<Name, Pattern>,
    /// The number of patterns with a star, and the sum of their [`backtracking_len`].
    stars: (usize, usize),
    by_client: BTreeMap<u64, Subscriptions>,
}

/// A published message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Publication {
    channel: Box<[u8]>,
    message: Box<[u8]>,
    /// The patterns that matched the channel at PUBLISH.
    patterns: Vec<Name>,
}

impl Publication {
    /// A message for [`PubSub::event_receivers`].
    pub fn event(channel: &str, message: &str) -> Publication {
        Publication {
            channel: channel.as_bytes().into(),
            message: message.as_bytes().into(),
            patterns: Vec::new(),
        }
    }

    /// Encodes a `pmessage` for subscribers of `pattern`, or a `message` for `None`.
    pub fn encode(&self, pattern: Option<&[u8]>, protocol: Protocol) -> Vec<u8> {
        let (channel, message) = (Reply::Bulk(&self.channel), Reply::Bulk(&self.message));
        let parts = match pattern {
            None => vec![Reply::text("message"), channel, message],
            Some(pattern) => vec![Reply::text("pmessage"), Reply::Bulk(pattern), channel, message],
        };
        let mut out = Vec::new();
        encode(&Reply::Push(parts), protocol, &mut out);
        out
    }
}

impl PubSub {
    /// Whether a connection is subscribed to a name.
    pub fn is_subscribed(&self, id: u64, topic: Topic, name: &[u8]) -> bool {
        self.by_client
            .get(&id)
            .is_some_and(|subscriptions| subscriptions.names(topic).contains(name))
    }

    /// A client's channels or patterns, sorted.
    pub fn names_of(&self, id: u64, topic: Topic) -> impl Iterator<Item = &[u8]> {
        self.by_client
            .get(&id)
            .into_iter()
            .flat_map(move |subscriptions| subscriptions.names(topic))
            .map(AsRef::as_ref)
    }

    /// The channels with at least one direct subscriber, sorted.
    pub fn channels(&self) -> impl Iterator<Item = &[u8]> {
        self.channels.keys().map(AsRef::as_ref)
    }

    /// The number of channels with at least one direct subscriber.
    pub fn channel_count(&self) -> usize {
        self.channels.len()
    }

    /// The number of distinct patterns.
    pub fn pattern_count(&self) -> usize {
        self.patterns.len()
    }

    /// Whether any client subscribes to `pattern`.
    pub fn has_pattern(&self, pattern: &[u8]) -> bool {
        self.patterns.contains_key(pattern)
    }

    /// The number of clients with subscriptions.
    pub fn client_count(&self) -> usize {
        self.by_client.len()
    }

    /// The number of direct subscribers of `channel`.
    pub fn subscribers(&self, channel: &[u8]) -> usize {
        self.channels.get(channel).map_or(0, |ids| ids.0.len())
    }

    /// An upper bound of the steps to match `channel` against all patterns. Patterns without a star are not counted,
    /// because their cost does not grow with the channel.
    pub fn matching_steps(&self, channel: &[u8]) -> usize {
        let (patterns, units) = self.stars;
        let len = channel.len();
        len.saturating_mul(units.min(patterns.saturating_mul(len)))
    }

    /// Returns the message and its number of receivers. Without receivers, the message is not copied.
    pub fn publication(&self, channel: &[u8], message: &[u8]) -> (Option<Publication>, usize) {
        let mut receivers = self.subscribers(channel);
        let mut patterns = Vec::new();
        for (name, pattern) in &self.patterns {
            if pattern.glob.matches(channel) {
                receivers += pattern.ids.0.len();
                patterns.push(Arc::clone(name));
            }
        }
        let publication = (receivers > 0).then(|| Publication {
            channel: channel.into(),
            message: message.into(),
            patterns,
        });
        (publication, receivers)
    }

    /// The current receivers as client ids: first for the channel, then for each matching pattern.
    pub fn receivers<'p>(
        &'p self,
        publication: &'p Publication,
    ) -> impl Iterator<Item = (Option<&'p [u8]>, &'p [u64])> {
        let by_name = self.channels.get(&*publication.channel);
        let by_name = by_name.map(|ids| (None, ids.0.as_slice()));
        let by_pattern = publication.patterns.iter().filter_map(|name| {
            let pattern = self.patterns.get(&**name)?;
            Some((Some(name.as_ref()), pattern.ids.0.as_slice()))
        });
        by_name.into_iter().chain(by_pattern)
    }

    /// Like [`PubSub::receivers`], but only the first matching pattern of each client counts.
    ///
    /// The server cannot reject or delay its own events. A client must not multiply their cost by adding patterns.
    pub fn event_receivers(&self, channel: &[u8]) -> Vec<(Option<&[u8]>, Vec<u64>)> {
        let by_name = self.channels.get(channel).map(|ids| (None, ids.0.to_vec()));
        let mut seen = BTreeSet::new();
        let matching = self
            .patterns
            .iter()
            .filter(|(_, pattern)| pattern.glob.matches(channel));
        let by_pattern = matching.filter_map(|(name, pattern)| {
            let ids: Vec<u64> = pattern
                .ids
                .0
                .iter()
                .copied()
                .filter(|id| seen.insert(*id))
                .collect();
            (!ids.is_empty()).then_some((Some(&**name), ids))
        });
        by_name.into_iter().chain(by_pattern).collect()
    }

    /// Removes all subscriptions of a client.
    pub fn remove_client(&mut self, subscriber: &mut Subscriber) {
        self.unsubscribe_all(subscriber, Topic::Channel);
        self.unsubscribe_all(subscriber, Topic::Pattern);
    }

    /// Adds a subscription unless it exists.
    pub fn subscribe(&mut self, subscriber: &mut Subscriber, topic: Topic, name: &[u8]) {
        let subscriptions = self.by_client.entry(subscriber.id).or_default();
        if subscriptions.names(topic).contains(name) {
            return;
        }
        let known = match topic {
            Topic::Channel => self.channels.get_key_value(name).map(|(name, _)| name),
            Topic::Pattern => self.patterns.get_key_value(name).map(|(name, _)| name),
        };
        let shared = known.map_or_else(|| Name::from(name), Arc::clone);
        subscriptions.names_mut(topic).insert(Arc::clone(&shared));
        match topic {
            Topic::Channel => self.channels.entry(shared).or_default().insert(subscriber.id),
            Topic::Pattern => {
                let stars = &mut self.stars;
                let new = || {
                    let units = backtracking_len(name);
                    *stars = (stars.0 + usize::from(units > 0), stars.1 + units);
                    Pattern {
                        glob: Glob::new(name, false),
                        ids: Ids::default(),
                    }
                };
                self.patterns
                    .entry(shared)
                    .or_insert_with(new)
                    .ids
                    .insert(subscriber.id);
            }
        }
        subscriber.add(topic, name);
    }

    /// Removes a subscription if it exists.
    pub fn unsubscribe(&mut self, subscriber: &mut Subscriber, topic: Topic, name: &[u8]) {
        let Some(subscriptions) = self.by_client.get_mut(&subscriber.id) else {
            return;
        };
        if !subscriptions.names_mut(topic).remove(name) {
            return;
        }
        if subscriptions.channels.is_empty() && subscriptions.patterns.is_empty() {
            self.by_client.remove(&subscriber.id);
        }
        self.leave(subscriber, topic, name);
    }

    /// Removes all of a client's channels, or all of its patterns.
    pub fn unsubscribe_all(&mut self, subscriber: &mut Subscriber, topic: Topic) {
        let Some(subscriptions) = self.by_client.get_mut(&subscriber.id) else {
            return;
        };
        let names = std::mem::take(subscriptions.names_mut(topic));
        if subscriptions.channels.is_empty() && subscriptions.patterns.is_empty() {
            self.by_client.remove(&subscriber.id);
        }
        for name in &names {
            self.leave(subscriber, topic, name);
        }
    }

    /// Removes a client from a name's subscribers, and the name if no subscriber remains.
    fn leave(&mut self, subscriber: &mut Subscriber, topic: Topic, name: &[u8]) {
        match topic {
            Topic::Channel => {
                let ids = self.channels.get_mut(name);
                let ids = ids.expect("a subscribed channel is in the registry");
                ids.remove(subscriber.id);
                if ids.0.is_empty() {
                    self.channels.remove(name);
                }
            }
            Topic::Pattern => {
                let pattern = self.patterns.get_mut(name);
                let pattern = pattern.expect("a subscribed pattern is in the registry");
                pattern.ids.remove(subscriber.id);
                if pattern.ids.0.is_empty() {
                    self.patterns.remove(name);
                    let units = backtracking_len(name);
                    self.stars = (self.stars.0 - usize::from(units > 0), self.stars.1 - units);
                }
            }
        }
        subscriber.remove(topic, name);
    }
}

#[cfg(test)]
mod tests;
