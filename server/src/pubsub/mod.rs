//! One client's subscriptions to the announcements with which Sentinel clients find a new primary.
//!
//! Only the server publishes: a few short messages per failover. A client may subscribe to any name, because libraries
//! ask for more of Sentinel's channels than this server uses.
//!
//! A failover cannot wait for subscribers, so its cost must not depend on their patterns. A name is therefore matched
//! once, when the client subscribes, and only a client's first matching pattern gets a message.

use std::collections::BTreeMap;

use idem_protocol::command::args::Glob;
use idem_protocol::resp::Protocol;
use idem_protocol::resp::encode::{Reply, encode};

/// Maximum channels and patterns of one client. node-redis needs the most, which is six.
pub const SUBSCRIPTIONS_MAX: usize = 128;

/// Maximum length of a channel or pattern.
pub const NAME_BYTES_MAX: usize = 256;

/// The memory charged for a subscription, which covers the longest name and its entry.
const SUBSCRIPTION_BYTES: usize = 2 * NAME_BYTES_MAX;

/// The kind of a subscription.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Topic {
    /// One channel, by name.
    Channel,
    /// Every channel that matches a glob pattern.
    Pattern,
}

/// The channels on which the server publishes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Channel {
    /// This node has lost the primary.
    Down,
    /// This node hears the primary again.
    Up,
    /// The cluster has a new primary.
    Switched,
    /// The old primary is a replica now.
    Replica,
    /// With RESP2, StackExchange.Redis reads the roles of all nodes again after a message here.
    StackExchange,
}

impl Channel {
    const ALL: [Channel; 5] = [
        Self::Down,
        Self::Up,
        Self::Switched,
        Self::Replica,
        Self::StackExchange,
    ];

    fn name(self) -> &'static str {
        match self {
            Channel::Down => "+sdown",
            Channel::Up => "-sdown",
            Channel::Switched => "+switch-master",
            Channel::Replica => "+slave",
            Channel::StackExchange => "__Booksleeve_MasterChanged",
        }
    }
}

/// A client's subscriptions and its undelivered messages.
#[derive(Debug, Default)]
pub struct Subscriber {
    /// Each subscription with the channels that it matches.
    subscriptions: BTreeMap<(Topic, Vec<u8>), Vec<Channel>>,
    /// Encoded messages. The connection takes them between two commands, so that they never split a reply.
    messages: Vec<u8>,
}

impl Subscriber {
    /// Channels plus patterns, as SUBSCRIBE reports them.
    pub fn len(&self) -> usize {
        self.subscriptions.len()
    }

    /// Whether the client has no subscriptions.
    pub fn is_empty(&self) -> bool {
        self.subscriptions.is_empty()
    }

    /// The client's channels or patterns, sorted.
    pub fn names(&self, topic: Topic) -> impl Iterator<Item = &[u8]> {
        let of_topic = self.subscriptions.keys().filter(move |(kind, _)| *kind == topic);
        of_topic.map(|(_, name)| name.as_slice())
    }

    /// The bytes that count toward the client's buffers.
    pub fn memory_bytes(&self) -> usize {
        self.len() * SUBSCRIPTION_BYTES + self.messages.capacity()
    }

    /// Adds a subscription unless it exists. The caller checks the limits.
    pub fn subscribe(&mut self, topic: Topic, name: &[u8]) {
        let glob = (topic == Topic::Pattern).then(|| Glob::new(name, false));
        let channels = Channel::ALL.into_iter().filter(|channel| {
            let channel = channel.name().as_bytes();
            glob.as_ref()
                .map_or(channel == name, |glob| glob.matches(channel))
        });
        self.subscriptions
            .insert((topic, name.to_vec()), channels.collect());
    }

    /// Removes a subscription if it exists.
    pub fn unsubscribe(&mut self, topic: Topic, name: &[u8]) {
        self.subscriptions.remove(&(topic, name.to_vec()));
    }

    /// Queues `message` for the subscription to `channel`, and for the first matching pattern.
    pub fn deliver(&mut self, channel: Channel, message: &str, protocol: Protocol) {
        for topic in [Topic::Channel, Topic::Pattern] {
            let mut all = self.subscriptions.iter();
            let Some(((_, name), _)) =
                all.find(|((kind, _), channels)| *kind == topic && channels.contains(&channel))
            else {
                continue;
            };
            let mut parts = match topic {
                Topic::Channel => vec![Reply::text("message")],
                Topic::Pattern => vec![Reply::text("pmessage"), Reply::Bulk(name)],
            };
            parts.extend([Reply::text(channel.name()), Reply::text(message)]);
            encode(&Reply::Push(parts), protocol, &mut self.messages);
        }
    }

    /// Takes the encoded messages.
    pub fn take_messages(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.messages)
    }
}

#[cfg(test)]
mod tests {
    use super::{Channel, Protocol, Subscriber, Topic};

    #[test]
    fn the_channel_and_the_first_matching_pattern_get_a_message() {
        let mut subscriber = Subscriber::default();
        for pattern in ["[-+]sdown", "+sd*", "+s*", "switch-master"] {
            subscriber.subscribe(Topic::Pattern, pattern.as_bytes());
        }
        subscriber.subscribe(Topic::Channel, b"+sdown");
        subscriber.subscribe(Topic::Channel, b"*");
        subscriber.unsubscribe(Topic::Pattern, b"+s*");
        subscriber.deliver(Channel::Switched, "m", Protocol::Resp2);
        assert_eq!(subscriber.take_messages(), b"");
        subscriber.deliver(Channel::Down, "m", Protocol::Resp3);
        assert_eq!(
            String::from_utf8(subscriber.take_messages())
                .unwrap()
                .replace("\r\n", " "),
            ">3 $7 message $6 +sdown $1 m >4 $8 pmessage $4 +sd* $6 +sdown $1 m "
        );
    }
}
