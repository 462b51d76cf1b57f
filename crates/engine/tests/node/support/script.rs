//! A script has one command per line, with its expected reply and records.
//!
//! ```text
//! @1000                                  set the clock to 1000 ms
//! SET k v => OK ~ put k 0 v              replies OK and writes one record
//! GET k => "v" ~ nothing                 writes no record
//! SET k => -ERR wrong number             errors are matched by prefix
//! !tick, !sync, !restart                 tick the node, sync the log, recover from the log
//! ```
//!
//! Records are separated by `;`. Without `~`, they are not checked.

use super::world::World;

/// Runs a script on a new node.
pub(crate) fn check(script: &str) {
    check_in(&mut World::new(), script);
}

/// Runs a script on an existing node.
pub(crate) fn check_in(world: &mut World, script: &str) {
    for line in script.lines().map(str::trim).filter(|line| !line.is_empty()) {
        if let Some(time) = line.strip_prefix('@') {
            world.now = time.parse().expect("a time in milliseconds");
        } else if let Some(event) = line.strip_prefix('!') {
            run_event(world, event);
        } else {
            command(world, line);
        }
    }
}

fn run_event(world: &mut World, event: &str) {
    match event {
        "tick" => _ = world.tick(),
        "sync" => world.sync(),
        "restart" => {
            let log = world.log.prefix(world.node.appended());
            *world = World::open(log, world.now);
        }
        other => panic!("unknown event {other}"),
    }
}

fn command(world: &mut World, line: &str) {
    let (command, expected) = line
        .split_once(" => ")
        .unwrap_or_else(|| panic!("no reply in {line:?}"));
    let (reply, written) = match expected.split_once(" ~ ") {
        Some((reply, written)) => (reply.trim(), Some(written.trim())),
        None => (expected.trim(), None),
    };
    let result = world.line(command.trim());
    let text = result.text();
    let same = if reply.starts_with('-') {
        text.starts_with(reply)
    } else {
        text == reply
    };
    assert!(same, "{command}\n  got      {text}\n  expected {reply}");
    if let Some(written) = written {
        let found = if result.written.is_empty() {
            "nothing".to_owned()
        } else {
            result.written.join("; ")
        };
        assert_eq!(found, written, "{command} wrote");
    }
}
