//! `SLOWLOG` and `LATENCY`.

use idem_protocol::UnixMs;
use idem_protocol::resp::Args;
use idem_server::config::Thresholds;

use crate::commands::support::{World, check_lines};

fn slow(world: &mut World, words: &[&[u8]], usec: u64) {
    let now = UnixMs::new(world.now);
    world
        .state
        .monitoring
        .record_command(Args::from(words), usec, now, "127.0.0.1:9".to_owned(), b"me");
}

#[test]
fn slow_commands_are_shown() {
    let mut world = World::new();
    assert_eq!(world.state.monitoring.threshold_usec(), Some(10_000));
    world.now = 5_000;
    slow(&mut world, &[b"GET", b"quick"], 9_999);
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
            ("MULTI", "OK"),
            ("SLOWLOG RESET", "QUEUED"),
            ("SLOWLOG LEN", "QUEUED"),
            ("SLOWLOG GET -1", "QUEUED"),
            ("EXEC", "[OK 0 []]"),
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
    // A shorter limit trims the log immediately. A disabled log needs no timing.
    let shorter = Thresholds {
        slowlog_entries: 3,
        ..Thresholds::default()
    };
    world.state.monitoring.set_thresholds(shorter);
    check_lines(&mut world, &[("SLOWLOG LEN", "3")]);
    let off = Thresholds {
        slowlog_usec: None,
        ..shorter
    };
    world.state.monitoring.set_thresholds(off);
    assert_eq!(world.state.monitoring.threshold_usec(), None);
    slow(&mut world, &[b"GET", b"k"], u64::MAX);
    check_lines(&mut world, &[("SLOWLOG LEN", "3")]);
    let all = Thresholds {
        slowlog_usec: Some(0),
        ..shorter
    };
    world.state.monitoring.set_thresholds(all);
    assert_eq!(world.state.monitoring.threshold_usec(), Some(0));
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
    for command in ["LATENCY LATEST", "LATENCY HISTORY command"] {
        assert_eq!(world.line(command).depends_on.get(), 0, "{command}");
    }
}

#[test]
fn latency_spikes_are_reported() {
    let mut world = World::new();
    world.now = 5_000;
    slow(&mut world, &[b"GET", b"k"], 900_000);
    world.state.monitoring.record_sync(900_000, UnixMs::new(5_000));
    check_lines(&mut world, &[("LATENCY LATEST", "[]")]);
    world.state.monitoring.set_thresholds(Thresholds {
        latency_ms: 5,
        ..Thresholds::default()
    });
    assert_eq!(world.state.monitoring.threshold_usec(), Some(5_000));
    slow(&mut world, &[b"GET", b"k"], 4_999);
    slow(&mut world, &[b"GET", b"k"], 6_000);
    slow(&mut world, &[b"KEYS", b"*"], 30_000);
    world.state.monitoring.record_sync(4_999, UnixMs::new(5_000));
    world.state.monitoring.record_sync(7_000, UnixMs::new(5_000));
    world.state.monitoring.record_sync(9_000, UnixMs::new(7_000));
    world.state.monitoring.record_sync(8_000, UnixMs::new(7_999));
    check_lines(
        &mut world,
        &[
            (
                "LATENCY LATEST",
                r#"[["command" 5 30 30] ["fast-command" 5 6 6] ["wal-sync" 7 9 9]]"#,
            ),
            ("LATENCY HISTORY wal-sync", "[[5 7] [7 9]]"),
            ("LATENCY HISTORY WAL-SYNC", "[]"),
            // The slow log has its own threshold.
            ("SLOWLOG LEN", "2"),
        ],
    );
    check_lines(
        &mut world,
        &[
            ("MULTI", "OK"),
            ("LATENCY RESET COMMAND nosuch command", "QUEUED"),
            ("LATENCY RESET command", "QUEUED"),
            ("LATENCY HISTORY command", "QUEUED"),
            ("EXEC", "[1 0 []]"),
            ("LATENCY HISTORY command", "[]"),
            ("LATENCY RESET", "2"),
            ("LATENCY RESET", "0"),
            ("LATENCY LATEST", "[]"),
        ],
    );
}
