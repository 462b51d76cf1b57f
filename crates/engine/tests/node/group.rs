//! Which commands join the open commit group, and which close it.

use idem_engine::Retry;

use crate::support::{World, check_in};

#[test]
fn only_multi_key_writes_close_the_open_group() {
    let cases = [
        ("IDEM k BEGIN f o 1000", 0),
        ("SET s v", 0),
        ("GET s", 0),
        ("HSET h f v", 0),
        ("PEXPIRE s 5000", 0),
        ("IDEM k COMPLETE f o r", 0),
        ("EXISTS s h", 0),
        ("DEL nothing", 0),
        ("DEL s h", 1),
        ("FLUSHDB", 1),
        ("FLUSHALL", 1),
        ("IDEM k BEGIN f o 1000", 0),
    ];
    let mut world = World::new();
    for (command, closes) in cases {
        let before = world.log.closed;
        world.line(command);
        assert_eq!(world.log.closed - before, closes, "{command}");
    }
}

/// With too many closed groups, only commands that would close another one are delayed.
#[test]
fn a_command_retries_when_the_group_cannot_be_closed() {
    let mut world = World::new();
    check_in(&mut world, "SET s v => OK");
    world.log.can_close = false;
    let records = world.log.len();
    let result = world.line("FLUSHALL");
    assert!(matches!(result.outcome, Err(Retry::Later)), "{result:?}");
    assert_eq!(result.reply, None);
    assert_eq!(world.log.len(), records);
    check_in(&mut world, "GET s => \"v\"\nSET t v => OK");
    world.log.can_close = true;
    check_in(&mut world, "FLUSHALL => OK\nGET s => nil");
}
