//! Pub/Sub replies, actions and limits. The test suite covers delivery over sockets.

use idem_server::core::ServerAction;
use idem_server::pubsub::{PATTERNS_MAX, Topic};

use crate::commands::support::{World, check_in};

#[test]
fn a_resp2_subscriber_may_use_only_a_few_commands() {
    let mut world = World::new();
    check_in(
        &mut world,
        "
        SUBSCRIBE a => [\"subscribe\" \"a\" 1]
        PING => [\"pong\" \"\"]
        PING hi => [\"pong\" \"hi\"]
        PING a b => -ERR wrong number of arguments for 'ping' command
        GET k => -ERR Can't execute 'get': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this context
        CLIENT ID => -ERR Can't execute 'client|id': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this context
        GET => -ERR wrong number of arguments for 'get' command
        PSUBSCRIBE b => [\"psubscribe\" \"b\" 2]
        UNSUBSCRIBE => [\"unsubscribe\" \"a\" 1]
        PUBLISH a x => -ERR Can't execute 'publish': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this context
        PUNSUBSCRIBE b => [\"punsubscribe\" \"b\" 0]
        GET k => nil
        SUBSCRIBE a => [\"subscribe\" \"a\" 1]
        RESET => RESET
        GET k => nil
        ",
    );
}

#[test]
fn a_resp3_subscriber_may_use_all_commands() {
    let mut world = World::new().resp3();
    check_in(
        &mut world,
        "
        SUBSCRIBE a => [\"subscribe\" \"a\" 1]
        PING => PONG
        GET k => nil
        PUBLISH a x => 1
        PUBLISH b x => 0
        ",
    );
}

#[test]
fn publish_creates_an_action_only_if_there_are_receivers() {
    let mut world = World::new().resp3();
    for line in ["PUBLISH a x", "SUBSCRIBE a", "PSUBSCRIBE ?"] {
        assert_eq!(world.line(line).actions, [], "{line}");
    }
    let result = world.line("PUBLISH a x");
    assert_eq!(result.text(), "2");
    let [ServerAction::Publish(publication)] = result.actions.as_slice() else {
        panic!("{result:?}")
    };
    let receivers: Vec<_> = world.state.pubsub.receivers(publication).collect();
    let own = [world.client.id];
    assert_eq!(
        receivers,
        [(None, own.as_slice()), (Some(b"?".as_slice()), own.as_slice())]
    );
    world.line("RESET");
    assert!(world.client.state.borrow().subscriber.is_empty());
    assert_eq!(world.state.pubsub.receivers(publication).count(), 0);
}

#[test]
fn no_reply_depends_on_data() {
    let mut world = World::new().resp3();
    world.line("SET k v");
    for command in ["SUBSCRIBE a", "PUBLISH a x", "PUBSUB CHANNELS", "UNSUBSCRIBE"] {
        let result = world.line(command);
        assert_eq!(result.blocked, None, "{command}");
        assert_eq!(result.depends_on.get(), 0, "{command}");
        assert_eq!(world.log.records, 1, "{command}");
    }
}

/// At the limit, a client can still subscribe to an existing pattern.
#[test]
fn different_patterns_are_bounded() {
    let mut world = World::new().resp3();
    let mut words: Vec<Vec<u8>> = vec![b"PSUBSCRIBE".to_vec()];
    words.extend((0..PATTERNS_MAX).map(|index| index.to_string().into_bytes()));
    let words: Vec<&[u8]> = words.iter().map(Vec::as_slice).collect();
    world.run(&words);
    assert_eq!(world.client.state.borrow().subscriber.patterns(), PATTERNS_MAX);
    let first = world.switch_client();
    check_in(
        &mut world,
        "
        PSUBSCRIBE new => -ERR no more than 16384 different patterns can be subscribed to
        PSUBSCRIBE 7 => [\"psubscribe\" \"7\" 1]
        RESET => RESET
        SUBSCRIBE new => [\"subscribe\" \"new\" 1]
        ",
    );
    world
        .state
        .pubsub
        .remove_client(&mut first.state.borrow_mut().subscriber);
    assert_eq!(world.state.pubsub.pattern_count(), 0);
    assert!(!world.state.pubsub.is_subscribed(1, Topic::Pattern, b"7"));
}

/// A pattern with a star can backtrack at every byte of a channel name.
#[test]
fn expensive_pattern_matching_is_refused() {
    let mut world = World::new().resp3();
    let mut call = |words: &[&[u8]]| String::from_utf8(world.run(words).bytes).unwrap();
    let a = |count| vec![b'a'; count];
    let star = [b"*", a(1000).as_slice(), b"b"].concat();
    let long = "-ERR the channel's name is too long for the patterns that are subscribed to\r\n";
    assert_eq!(call(&[b"PUBLISH", &a(1 << 20), b"m"]), ":0\r\n");
    call(&[b"PSUBSCRIBE", &a(1000), b"a?"]);
    assert_eq!(call(&[b"PUBLISH", &a(1 << 20), b"m"]), ":0\r\n");
    call(&[b"PSUBSCRIBE", &star]);
    assert_eq!(call(&[b"PUBLISH", &a(1 << 20), b"m"]), long);
    assert_eq!(call(&[b"PUBLISH", &a(10_000), b"m"]), ":0\r\n");
    call(&[b"PUNSUBSCRIBE", &star]);
    assert_eq!(call(&[b"PUBLISH", &a(1 << 20), b"m"]), ":0\r\n");
    // Channels of typical length work even with many star patterns.
    let many: Vec<Vec<u8>> = (0..300)
        .map(|i| [&star, format!("{i}").as_bytes()].concat())
        .collect();
    let mut words: Vec<&[u8]> = vec![b"PSUBSCRIBE"];
    words.extend(many.iter().map(Vec::as_slice));
    call(&words);
    assert_eq!(call(&[b"PUBLISH", &a(400), b"m"]), ":0\r\n");
    assert_eq!(call(&[b"PUBLISH", &a(10_000), b"m"]), long);
    // PUBSUB CHANNELS has the same limit.
    call(&[b"SUBSCRIBE", &a(1 << 20)]);
    assert_eq!(call(&[b"PUBSUB", b"CHANNELS", b"a*"]).len(), (1 << 20) + 16);
    let long = "-ERR the pattern is too long for the channels that are subscribed to\r\n";
    assert_eq!(call(&[b"PUBSUB", b"CHANNELS", &star]), long);
}

#[test]
fn writes_of_a_subscriber_start_a_new_commit_group() {
    let mut world = World::new().resp3();
    for (command, closes) in [
        ("SET k 1", 0),
        ("SUBSCRIBE a", 0),
        ("SET k 2", 1),
        ("PSUBSCRIBE a*", 0),
        ("UNSUBSCRIBE", 0),
        ("IDEM i BEGIN f o 1000", 1),
        ("PUNSUBSCRIBE a*", 0),
        ("SET k 3", 0),
    ] {
        let before = world.log.closed;
        world.line(command);
        assert_eq!(world.log.closed - before, closes, "{command}");
    }
}

#[test]
fn a_message_over_the_transaction_limit_fails_alone() {
    let mut world = World::new();
    for _ in 0..4 {
        world.line("SUBSCRIBE news");
        world.switch_client();
    }
    // The limit applies to each transaction separately.
    for round in 1..=2 {
        world.line("MULTI");
        for _ in 0..8 {
            world.run(&[b"PUBLISH", b"news", &vec![b'm'; 1 << 20]]);
        }
        world.line("PUBLISH news small");
        assert_eq!(world.line("INCR rounds").actions, []);
        let result = world.line("EXEC");
        let error = "-ERR transaction messages exceed 32 MiB over all receivers; message not published";
        assert_eq!(result.text(), format!("[{}{error} 4 {round}]", "4 ".repeat(7)));
        assert_eq!(
            (result.actions.len(), result.depends_on),
            (8, world.node.appended())
        );
    }
}
