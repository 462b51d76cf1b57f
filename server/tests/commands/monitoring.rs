//! `SLOWLOG`.

use idem_protocol::resp::Args;

use crate::commands::support::{World, check_lines};

fn slow(world: &mut World, words: &[&[u8]], usec: u64) {
    let args = Args::from(words);
    let address = "127.0.0.1:9".to_owned();
    world
        .state
        .slowlog
        .push(args, usec, world.now / 1000, address, b"me");
}

#[test]
fn slow_commands_are_shown() {
    let mut world = World::new();
    world.now = 5_000;
    slow(&mut world, &[b"GET", b"k"], 10_000);
    world.now = 6_000;
    slow(&mut world, &[b"KEYS", b"*"], 70_000);
    check_lines(
        &mut world,
        &[
            ("SLOWLOG LEN", "2"),
            (
                "SLOWLOG GET 1",
                r#"[[1 6 70000 ["KEYS" "*"] "127.0.0.1:9" "me"]]"#,
            ),
            (
                "SLOWLOG GET",
                r#"[[1 6 70000 ["KEYS" "*"] "127.0.0.1:9" "me"] [0 5 10000 ["GET" "k"] "127.0.0.1:9" "me"]]"#,
            ),
            ("SLOWLOG GET 0", "[]"),
            ("SLOWLOG RESET", "OK"),
            ("SLOWLOG LEN", "0"),
        ],
    );
    for number in 0..20 {
        slow(&mut world, &[b"GET", &[number]], 10_000);
    }
    assert_eq!(
        world.line("SLOWLOG GET").reply.unwrap().as_items().unwrap().len(),
        10
    );
    assert_eq!(
        world
            .line("SLOWLOG GET -1")
            .reply
            .unwrap()
            .as_items()
            .unwrap()
            .len(),
        20
    );
}

/// Entries reveal keys and values.
#[test]
fn slowlog_get_waits_for_the_log() {
    let mut world = World::new();
    let written = world.line("SET k secret").depends_on;
    assert!(written.get() > 0);
    slow(&mut world, &[b"SET", b"k", b"secret"], 10_000);
    let shown = world.line("SLOWLOG GET");
    assert!(shown.text().contains("secret"));
    assert_eq!(shown.depends_on, written);
    assert_eq!(world.line("SLOWLOG LEN").depends_on.get(), 0);
}
