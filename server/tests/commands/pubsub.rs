//! The replies and limits of subscriptions. The cluster's tests cover the messages.

use idem_server::pubsub::SUBSCRIPTIONS_MAX;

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
        ",
    );
}

#[test]
fn no_reply_depends_on_data() {
    let mut world = World::new().resp3();
    world.line("SET k v");
    for command in ["SUBSCRIBE a", "UNSUBSCRIBE"] {
        let result = world.line(command);
        assert_eq!(result.blocked, None, "{command}");
        assert_eq!(result.depends_on.get(), 0, "{command}");
        assert_eq!(world.log.records, 1, "{command}");
    }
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
fn subscriptions_are_bounded() {
    let mut world = World::new();
    for index in 0..SUBSCRIPTIONS_MAX {
        world.line(&format!("SUBSCRIBE {index}"));
    }
    check_in(
        &mut world,
        "
        PSUBSCRIBE new => -ERR a connection can have at most 128 subscriptions
        SUBSCRIBE 7 => [\"subscribe\" \"7\" 128]
        UNSUBSCRIBE 7 => [\"unsubscribe\" \"7\" 127]
        PSUBSCRIBE new => [\"psubscribe\" \"new\" 128]
        ",
    );
}
