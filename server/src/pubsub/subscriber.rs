//! One client's subscription counts and the memory charged for them.
//!
//! The charge is at least the memory that the registry allocates; `tests/pubsub_memory.rs` checks this.

/// The kind of a subscription.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Topic {
    /// One channel, by name.
    Channel,
    /// Every channel that matches a glob pattern.
    Pattern,
}

/// Maximum memory for one client's subscriptions: about sixty thousand typical names. It also bounds the cleanup work
/// at disconnect.
pub const SUBSCRIPTIONS_BYTES_MAX: usize = 16 << 20;

/// Overhead per subscription: an id, and entries in two half-full B-trees.
const SUBSCRIPTION_BYTES: usize = 256;
/// Extra overhead for a client's first channel or first pattern.
const TOPIC_BYTES: usize = 384;
/// Memory per byte of a compiled pattern.
const GLOB_BYTES: usize = 44;

/// A client's handle to the registry, which keeps these counts up to date.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Subscriber {
    /// The client id.
    pub id: u64,
    channels: usize,
    patterns: usize,
    bytes: usize,
}

impl Subscriber {
    /// A client without subscriptions.
    pub fn new(id: u64) -> Self {
        Subscriber {
            id,
            ..Subscriber::default()
        }
    }

    /// The number of subscribed channels.
    pub fn channels(&self) -> usize {
        self.channels
    }

    /// The number of subscribed patterns.
    pub fn patterns(&self) -> usize {
        self.patterns
    }

    /// Channels plus patterns, as SUBSCRIBE reports them.
    pub fn len(&self) -> usize {
        self.channels + self.patterns
    }

    /// Whether the client has no subscriptions.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The charged memory in bytes.
    pub fn memory_bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn add(&mut self, topic: Topic, name: &[u8]) {
        let count = self.count_mut(topic);
        *count += 1;
        let first = if *count == 1 { TOPIC_BYTES } else { 0 };
        self.bytes += first + subscription_bytes(topic, name);
    }

    pub(super) fn remove(&mut self, topic: Topic, name: &[u8]) {
        let count = self.count_mut(topic);
        *count -= 1;
        let last = if *count == 0 { TOPIC_BYTES } else { 0 };
        self.bytes -= last + subscription_bytes(topic, name);
    }

    fn count_mut(&mut self, topic: Topic) -> &mut usize {
        match topic {
            Topic::Channel => &mut self.channels,
            Topic::Pattern => &mut self.patterns,
        }
    }
}

/// The bytes charged for one additional subscription.
pub fn subscription_bytes(topic: Topic, name: &[u8]) -> usize {
    let glob = match topic {
        Topic::Channel => 0,
        Topic::Pattern => name.len() * GLOB_BYTES,
    };
    SUBSCRIPTION_BYTES + name.len() + glob
}
