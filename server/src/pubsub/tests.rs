//! Compares the registry with a naive model.

use std::collections::BTreeSet;

use idem_protocol::command::args::Glob;
use idem_protocol::resp::Protocol;
use proptest::prelude::*;

use super::{PubSub, Subscriber, Topic, backtracking_len};

/// Few names, so that subscriptions overlap. Some are patterns that match other names.
const NAMES: [&str; 9] = ["a", "b", "ab", "a*", "*", "?", "[ab]", "a?", ""];
const CONNECTIONS: u64 = 5;

#[derive(Clone, Debug)]
enum Step {
    Subscribe(u64, Topic, Vec<usize>),
    Unsubscribe(u64, Topic, Vec<usize>),
    Disconnect(u64),
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let topic = prop_oneof![Just(Topic::Channel), Just(Topic::Pattern)];
    let change = (0..CONNECTIONS, topic, prop::collection::vec(0..NAMES.len(), 0..4));
    let step = prop_oneof![
        4 => change.clone().prop_map(|(id, topic, names)| Step::Subscribe(id, topic, names)),
        3 => change.prop_map(|(id, topic, names)| Step::Unsubscribe(id, topic, names)),
        1 => (0..CONNECTIONS).prop_map(Step::Disconnect),
    ];
    prop::collection::vec(step, 1..60)
}

/// All subscriptions as `(client id, is pattern, name)`.
#[derive(Default)]
struct Model(BTreeSet<(u64, bool, &'static str)>);

impl Model {
    fn of(&self, id: u64, topic: Topic) -> Vec<&'static str> {
        let pattern = topic == Topic::Pattern;
        let own = self.0.iter().filter(|(i, p, _)| (*i, *p) == (id, pattern));
        own.map(|(_, _, name)| *name).collect()
    }

    /// The receivers of a message as sorted `(pattern, client id)` pairs.
    fn receivers(&self, channel: &str) -> Vec<(Option<&'static str>, u64)> {
        let mut all: Vec<_> = self
            .0
            .iter()
            .filter_map(|(id, pattern, name)| {
                let by_pattern = *pattern && Glob::new(name.as_bytes(), false).matches(channel.as_bytes());
                let by_name = !*pattern && *name == channel;
                (by_pattern || by_name).then_some((by_pattern.then_some(*name), *id))
            })
            .collect();
        all.sort_unstable();
        all
    }
}

fn run(steps: &[Step]) -> (PubSub, Vec<Subscriber>, Model) {
    let (mut pubsub, mut model) = (PubSub::default(), Model::default());
    let mut subscribers: Vec<Subscriber> = (0..CONNECTIONS).map(Subscriber::new).collect();
    for step in steps {
        let (Step::Subscribe(id, ..) | Step::Unsubscribe(id, ..) | Step::Disconnect(id)) = step;
        let subscriber = &mut subscribers[usize::try_from(*id).unwrap()];
        match step {
            Step::Subscribe(id, topic, names) => {
                for name in names {
                    pubsub.subscribe(subscriber, *topic, NAMES[*name].as_bytes());
                    model.0.insert((*id, *topic == Topic::Pattern, NAMES[*name]));
                }
            }
            Step::Unsubscribe(id, topic, names) => {
                if names.is_empty() {
                    pubsub.unsubscribe_all(subscriber, *topic);
                }
                for name in names {
                    pubsub.unsubscribe(subscriber, *topic, NAMES[*name].as_bytes());
                }
                let gone = |name: &str| names.is_empty() || names.iter().any(|n| NAMES[*n] == name);
                model.0.retain(|(i, pattern, name)| {
                    (*i, *pattern) != (*id, *topic == Topic::Pattern) || !gone(name)
                });
            }
            Step::Disconnect(id) => {
                pubsub.remove_client(subscriber);
                model.0.retain(|(i, ..)| i != id);
            }
        }
    }
    (pubsub, subscribers, model)
}

proptest! {
    #[test]
    fn registry_matches_the_model(steps in steps()) {
        let (pubsub, subscribers, model) = run(&steps);
        for subscriber in &subscribers {
            let mut expected = Subscriber::new(subscriber.id);
            for topic in [Topic::Channel, Topic::Pattern] {
                let names = model.of(subscriber.id, topic);
                let found: Vec<&[u8]> = pubsub.names_of(subscriber.id, topic).collect();
                prop_assert_eq!(found, names.iter().map(|name| name.as_bytes()).collect::<Vec<_>>());
                for name in NAMES {
                    prop_assert_eq!(
                        pubsub.is_subscribed(subscriber.id, topic, name.as_bytes()),
                        names.contains(&name)
                    );
                }
                names.iter().for_each(|name| expected.add(topic, name.as_bytes()));
            }
            prop_assert_eq!(*subscriber, expected);
        }
        let names = |pattern: bool| {
            let named = model.0.iter().filter(|(_, p, _)| *p == pattern);
            named.map(|(_, _, name)| name.as_bytes()).collect::<BTreeSet<_>>()
        };
        prop_assert_eq!(pubsub.channels().collect::<BTreeSet<_>>(), names(false));
        prop_assert_eq!(pubsub.channel_count(), names(false).len());
        prop_assert_eq!(pubsub.pattern_count(), names(true).len());
        let stars: Vec<_> = names(true).into_iter().map(backtracking_len).filter(|units| *units > 0).collect();
        prop_assert_eq!(pubsub.stars, (stars.len(), stars.iter().sum()));
        let by_client: BTreeSet<u64> = model.0.iter().map(|(id, ..)| *id).collect();
        prop_assert_eq!(pubsub.client_count(), by_client.len());
        for channel in NAMES {
            let (publication, count) = pubsub.publication(channel.as_bytes(), b"m");
            let expected = model.receivers(channel);
            prop_assert_eq!(count, expected.len());
            prop_assert_eq!(publication.is_some(), count > 0);
            let mut found = Vec::new();
            if let Some(publication) = &publication {
                for (pattern, ids) in pubsub.receivers(publication) {
                    prop_assert!(ids.is_sorted(), "the oldest connection first");
                    let pattern = pattern.map(|pattern| std::str::from_utf8(pattern).unwrap());
                    found.extend(ids.iter().map(|id| (pattern, *id)));
                }
            }
            found.sort_unstable();
            prop_assert_eq!(found, expected);
        }
    }

    #[test]
    fn registry_is_empty_after_all_clients_leave(steps in steps()) {
        let (mut pubsub, mut subscribers, _) = run(&steps);
        subscribers.iter_mut().for_each(|subscriber| pubsub.remove_client(subscriber));
        prop_assert!(pubsub.channels.is_empty() && pubsub.patterns.is_empty() && pubsub.by_client.is_empty());
        prop_assert!(subscribers.iter().all(|subscriber| *subscriber == Subscriber::new(subscriber.id)));
    }
}

#[test]
fn matching_cost_counts_from_the_first_star() {
    let patterns = ["", "abc", "a?c", "a*", "*", "ab*cd", r"\*"];
    let patterns = patterns.map(|pattern| backtracking_len(pattern.as_bytes()));
    assert_eq!(patterns, [0, 0, 0, 1, 1, 3, 1]);
    let mut pubsub = PubSub::default();
    for pattern in ["long without a star", "a*", "*bc"] {
        pubsub.subscribe(&mut Subscriber::new(1), Topic::Pattern, pattern.as_bytes());
    }
    let steps = [0, 1, 2, 10].map(|len| pubsub.matching_steps(&vec![b'x'; len]));
    assert_eq!(steps, [0, 2, 8, 40]);
}

#[test]
fn a_client_that_left_after_publish_receives_nothing() {
    let mut pubsub = PubSub::default();
    let (mut first, mut second) = (Subscriber::new(1), Subscriber::new(2));
    pubsub.subscribe(&mut first, Topic::Channel, b"a");
    pubsub.subscribe(&mut first, Topic::Pattern, b"*");
    pubsub.subscribe(&mut second, Topic::Pattern, b"*");
    let publication = pubsub.publication(b"a", b"m").0.unwrap();
    pubsub.remove_client(&mut first);
    let receivers: Vec<_> = pubsub.receivers(&publication).collect();
    assert_eq!(receivers, [(Some(b"*".as_slice()), [2].as_slice())]);
}

#[test]
fn a_message_is_a_push_or_an_array() {
    let mut pubsub = PubSub::default();
    pubsub.subscribe(&mut Subscriber::new(1), Topic::Pattern, b"c*");
    let publication = pubsub.publication(b"c\r\n", b"\xff").0.unwrap();
    let plain = b"*3\r\n$7\r\nmessage\r\n$3\r\nc\r\n\r\n$1\r\n\xff\r\n";
    assert_eq!(publication.encode(None, Protocol::Resp2), plain);
    let pattern = b">4\r\n$8\r\npmessage\r\n$2\r\nc*\r\n$3\r\nc\r\n\r\n$1\r\n\xff\r\n";
    assert_eq!(publication.encode(Some(b"c*"), Protocol::Resp3), pattern);
}
