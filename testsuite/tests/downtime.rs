//! Within one boot, a start ignores a clock that has jumped ahead. After a reboot, and outside a cluster, a clock that is far ahead
//! of the log expires no IDEM record until the operator confirms the date.

use std::fs;
use std::process::Command;
use std::time::Instant;

use idem_protocol::control::Control;
use idem_testsuite::cluster::Cluster;
use idem_testsuite::nodes::{Node, options, reboot, seconds_ahead, with_shifted_clock};
use idem_testsuite::process::{Daemon, IdemdOptions, binaries};
use idem_testsuite::wait::wait_until;
use idem_testsuite::{files, walctl};
use jiff::civil::Date;
use jiff::tz::TimeZone;
use jiff::{Timestamp, ToSpan};

const PENDING: &str = "IDEM op BEGIN f o 86400000";
const COMPLETED: &str = "IDEM op BEGIN f o 86400000; IDEM op COMPLETE f o receipt";
const RETRY: &str = "IDEM op BEGIN f other 86400000";

fn today() -> Date {
    TimeZone::UTC.to_datetime(Timestamp::now()).date()
}

/// The days of one test. Its clocks show noon, so that no date changes while the test runs.
#[derive(Clone, Copy)]
struct Calendar(Date);

impl Calendar {
    fn new() -> Calendar {
        Calendar(today())
    }

    fn date(self, day: i64) -> String {
        (self.0 + day.days()).to_string()
    }

    fn clock(self, day: i64, options: &IdemdOptions) -> IdemdOptions {
        let noon: Timestamp = format!("{}T12:00:00Z", self.date(day)).parse().unwrap();
        let offset_seconds = noon.as_second() - Timestamp::now().as_second();
        with_shifted_clock(options.clone(), &format!("{offset_seconds:+}"))
    }

    /// A server that has run `commands` on day 0, until a reboot killed it.
    fn killed_after(self, commands: &str) -> Node {
        self.killed_with(&options(), commands)
    }

    /// Like [`Calendar::killed_after`], with these options.
    fn killed_with(self, options: &IdemdOptions, commands: &str) -> Node {
        let node = Node::primary(self.clock(0, options));
        for command in commands.split("; ") {
            match command {
                "SAVE" => node.save(),
                _ => assert!(!node.ask(command).starts_with('-'), "{command}"),
            }
        }
        node.kill();
        reboot(&node);
        node
    }

    fn start_on(self, day: i64, node: &mut Node) {
        reboot(node);
        node.options = self.clock(day, &node.options);
        node.start();
    }
}

/// Asserts that a start is refused and changes no file. Returns the message.
#[track_caller]
fn refusal(node: &Node, options: &IdemdOptions) -> String {
    let before = files::tree(&node.data);
    let failure = node.refused_start_with(options);
    assert_eq!(failure.code(), 3, "{failure:?}");
    assert!(
        files::tree(&node.data) == before,
        "the refusal has changed a file"
    );
    failure.stderr
}

const HELD_AND_COMPLETED: &str =
    "IDEM held BEGIN f o 86400000 HOLD 300000 KEEP; IDEM op BEGIN f o 3600000; IDEM op COMPLETE f o receipt";

/// Starts a stopped node on a machine whose clock is `seconds` ahead.
fn start_ahead(node: &mut Node, seconds: i64) {
    node.options = with_shifted_clock(node.options.clone(), &format!("{seconds:+}"));
    node.start();
}

/// Asserts that the server has ignored a wall clock that is `seconds` ahead, and has kept [`HELD_AND_COMPLETED`].
#[track_caller]
fn assert_jump_is_ignored(node: &Node, seconds: i64) {
    let replies = node.ask(&format!(
        "IDEM held BEGIN f other 86400000 HOLD 300000 KEEP; {RETRY}"
    ));
    assert_eq!(replies, "[pending]; [completed receipt]");
    assert!((-60..=1).contains(&seconds_ahead(node)));
    let offset_ms: i64 = node.info("clock_offset_ms").parse().unwrap();
    assert!((offset_ms / 1000 + seconds).abs() < 60, "faketime has no effect");
}

#[test]
#[ignore = "needs faketime"]
fn a_jump_during_a_restart_ends_no_hold_and_expires_no_result() {
    for stop in [Node::stop, Node::kill] {
        let mut node = Node::primary(options());
        node.ask(HELD_AND_COMPLETED);
        for seconds in [600, 11 * 3600, 400 * 86_400] {
            stop(&node);
            start_ahead(&mut node, seconds);
            assert_jump_is_ignored(&node, seconds);
            node.wait_for_log("stepped ahead while the server was down");
        }
        // The jump has become the stored offset.
        stop(&node);
        reboot(&node);
        node.start();
        assert_jump_is_ignored(&node, 400 * 86_400);
    }
}

#[test]
#[ignore = "needs faketime"]
fn the_measured_downtime_counts() {
    let mut node = Node::primary(options());
    let before_us = node.number("server_time_usec");
    let stopped = Instant::now();
    node.kill();
    wait_until("the server has been down for a while", || {
        stopped.elapsed().as_secs() >= 2
    });
    let down_us = u64::try_from(stopped.elapsed().as_micros()).unwrap();
    start_ahead(&mut node, 600);
    // The server rounds its readings to milliseconds.
    assert!(node.number("server_time_usec") + 10_000 >= before_us + down_us);
    assert!(seconds_ahead(&node) <= 1);
}

#[test]
#[ignore = "needs faketime"]
fn a_replica_that_is_promoted_after_a_jump_keeps_the_time_of_its_primary() {
    let primary = Node::primary(options());
    let mut replica = Node::replica(primary.address, options());
    primary.ask(HELD_AND_COMPLETED);
    replica.catch_up(&primary);
    primary.kill();
    replica.kill();
    start_ahead(&mut replica, 11 * 3600);
    replica.promote_to_single();
    assert_jump_is_ignored(&replica, 11 * 3600);
}

#[test]
#[ignore = "needs faketime"]
fn a_cluster_whose_clocks_all_jump_during_its_restart_keeps_its_time() {
    let mut cluster = Cluster::with_witness(&options());
    cluster[cluster.wait_until_whole()].ask(HELD_AND_COMPLETED);
    cluster.kill_together(0..3);
    for node in &mut cluster.nodes {
        start_ahead(node, 11 * 3600);
    }
    assert_jump_is_ignored(&cluster[cluster.wait_until_whole()], 11 * 3600);
}

#[test]
#[ignore = "needs faketime"]
fn a_start_two_days_ahead_is_refused_wherever_the_record_is() {
    let calendar = Calendar::new();
    let large = format!(
        "IDEM large BEGIN f o 604800000; IDEM large COMPLETE f o {}",
        "r".repeat(60_000)
    );
    for (commands, reply) in [
        (PENDING.to_owned(), "[pending]"),
        (format!("{PENDING}; SAVE"), "[pending]"),
        (format!("{COMPLETED}; SAVE"), "[completed receipt]"),
        // The jump would not expire this result at once.
        (
            "IDEM op BEGIN f o 604800000; IDEM op COMPLETE f o r; SAVE".to_owned(),
            "[completed r]",
        ),
        // The first pass of a start applies no record after one that writes to a result file.
        (
            format!(
                "{}; {COMPLETED}",
                [large.as_str(), "DEL large"].repeat(20).join("; ")
            ),
            "[completed receipt]",
        ),
    ] {
        let mut node = calendar.killed_with(&options().fixed_layout(), &commands);
        let message = refusal(&node, &calendar.clock(2, &node.options));
        for words in [
            &calendar.date(0),
            &calendar.date(2),
            "--confirm-date YYYY-MM-DD",
            "confirm-date = ",
        ] {
            assert!(message.contains(words), "{message}");
        }
        node.start();
        assert_eq!(node.ask(RETRY), reply);
    }
}

#[test]
#[ignore = "needs faketime"]
fn a_start_without_an_idem_record_needs_no_confirmation() {
    let calendar = Calendar::new();
    for commands in [
        "SET key value PX 60000",
        "IDEM op BEGIN f o 60000; IDEM op ABORT f o",
        &format!("{COMPLETED}; SAVE; DEL op"),
    ] {
        calendar.start_on(2, &mut calendar.killed_after(commands));
    }
}

#[test]
#[ignore = "needs faketime"]
fn only_the_date_of_the_clock_or_a_higher_limit_confirms_a_long_downtime() {
    let calendar = Calendar::new();
    let node = calendar.killed_after(COMPLETED);
    let late = calendar.clock(2, &node.options);
    for day in [0, 1, 3] {
        let message = refusal(&node, &late.clone().option("confirm-date", calendar.date(day)));
        assert!(message.contains("not the clock's date"), "{message}");
    }
    let invalid = node.refused_start_with(&late.option("confirm-date", "31.12.2026"));
    assert!(
        invalid.code() == 64
            && invalid
                .stderr
                .contains("--confirm-date: `31.12.2026` is not a date")
    );

    for (name, value) in [
        ("confirm-date", calendar.date(2).as_str()),
        ("max-downtime-seconds", "0"),
        ("max-downtime-seconds", "180000"),
    ] {
        let mut node = calendar.killed_after(COMPLETED);
        node.options = node.options.clone().option(name, value);
        calendar.start_on(2, &mut node);
        assert_eq!(node.ask(RETRY), "[acquired]");
    }
}

#[test]
#[ignore = "needs faketime"]
fn the_configuration_file_confirms_with_a_toml_date() {
    let calendar = Calendar::new();
    let mut node = calendar.killed_after(COMPLETED);
    let file = node.dir.path().join("idemd.toml");
    fs::write(&file, format!("confirm-date = {}", calendar.date(2))).unwrap();
    node.options = node.options.clone().option("config", file);
    calendar.start_on(2, &mut node);
}

/// The kill follows the reply at once, so the server must have stored its offset before that reply.
#[test]
#[ignore = "needs faketime"]
fn a_clock_that_is_corrected_while_the_server_runs_does_not_jump_at_its_restart() {
    let mut node = Node::new("slow", with_shifted_clock(options(), "+0"));
    let clock = node.dir.path().join("clock");
    let set_clock = |offset: &str| {
        let next = clock.with_extension("next");
        fs::write(&next, offset).unwrap();
        fs::rename(&next, &clock).unwrap();
    };
    set_clock("-7200");
    node.options = (node.options.clone())
        .through(["env", "-u", "FAKETIME"].map(Into::into).to_vec())
        .env("FAKETIME_TIMESTAMP_FILE", clock.to_str().unwrap())
        .env("FAKETIME_NO_CACHE", "1");
    node.start();
    assert!(seconds_ahead(&node) < -7000, "faketime has no effect");
    set_clock("+0");
    node.ask("IDEM op BEGIN f o 3600000 HOLD 60000 KEEP AGE 0; IDEM op COMPLETE f o receipt");
    for _ in 0..2 {
        node.kill();
        reboot(&node);
        node.start();
        let retry = "IDEM op BEGIN f other 3600000 HOLD 60000 KEEP AGE 5000";
        assert_eq!(node.ask(retry), "[completed receipt]");
    }
}

/// The primary's clock is two hours behind at the first copy, and right afterwards.
#[test]
#[ignore = "needs faketime"]
fn a_backup_and_a_replica_keep_their_offsets_current() {
    let mut primary = Node::primary(with_shifted_clock(options(), "-7200"));
    let replica = Node::replica(primary.address, options());
    let backup = primary.dir.path().join("backup");
    let mut fetch = Command::new(binaries::walctl());
    fetch.args(["fetch", &primary.address.to_string(), "--into"]);
    let _fetch = Daemon::start(fetch.arg(&backup));
    let wait_for_offsets = |seconds: i64| {
        for dir in [&backup, &replica.data] {
            wait_until("the control file has the offset", || {
                let control = Control::decode(&fs::read(dir.join("control")).unwrap_or_default());
                control.is_ok_and(|control| (control.clock_offset_ms / 1000 - seconds).abs() < 60)
            });
        }
    };
    wait_for_offsets(-7200);
    primary.options = with_shifted_clock(primary.options.clone(), "+0");
    primary.kill();
    reboot(&primary);
    primary.start();
    wait_for_offsets(0);
}

/// The server appends an EpochStart with its own clock before the cluster can vote on the time.
#[test]
#[ignore = "needs faketime"]
fn a_single_server_founds_no_cluster_with_a_clock_that_is_ahead() {
    let calendar = Calendar::new();
    let [_, second, third] = Cluster::nodes(&options());
    let cluster = Cluster::of([calendar.killed_after(COMPLETED), second, third]);
    refusal(&cluster[0], &calendar.clock(2, &cluster[0].options));
}

#[test]
#[ignore = "needs faketime"]
fn a_replica_that_has_heard_no_primary_refuses_a_promotion_with_a_clock_that_is_ahead() {
    let calendar = Calendar::new();
    let primary = Node::primary(calendar.clock(0, &options()));
    primary.ask(COMPLETED);
    let mut replica = Node::replica(primary.address, calendar.clock(0, &options()));
    replica.catch_up(&primary);
    primary.kill();
    replica.kill();
    calendar.start_on(2, &mut replica);
    let reply = replica.ask("REPLICAOF NO ONE");
    for words in ["-ERR ", &calendar.date(0), &calendar.date(2), "confirm-date"] {
        assert!(reply.contains(words), "{reply}");
    }
    replica.kill_and_start();
    assert_eq!(replica.info("role"), "slave");
    assert!(replica.ask("IDEM op INSPECT").contains("completed"));
    assert_eq!(
        replica.ask(&format!("CONFIG SET confirm-date {}", calendar.date(2))),
        "OK"
    );
    replica.promote_to_single();
    assert_eq!(replica.ask(RETRY), "[acquired]");
}

/// The replica has run two days behind, and its clock is corrected while it is down.
#[test]
#[ignore = "needs faketime"]
fn an_offset_that_would_move_the_clock_ahead_is_dropped() {
    let calendar = Calendar::new();
    for is_promoted_before in [true, false] {
        let primary = Node::primary(calendar.clock(0, &options()));
        primary.ask(COMPLETED);
        let mut node = Node::replica(primary.address, calendar.clock(-2, &options()));
        node.catch_up(&primary);
        primary.kill();
        if is_promoted_before {
            node.promote_to_single();
            node.remove_replicaof();
        }
        node.kill();
        calendar.start_on(0, &mut node);
        node.promote_to_single();
        node.remove_replicaof();
        assert_eq!(node.ask(RETRY), "[completed receipt]");
        node.kill_and_start();
        assert_eq!(node.ask(RETRY), "[completed receipt]");
    }
}

#[test]
#[ignore = "needs faketime"]
fn a_restore_confirms_its_own_date() {
    let calendar = Calendar::new();
    let old = Calendar(calendar.0 - 5.days()).killed_after(COMPLETED);
    // walctl reads the true clock, which may pass midnight.
    loop {
        let (calendar, mut node) = (Calendar(today()), Node::new("restored", options()));
        let restored = walctl::run("restore", &old.data, &["--into", node.data.to_str().unwrap()]);
        assert_eq!(restored.code, 0, "{restored:?}");
        if today() == calendar.0 {
            refusal(&node, &calendar.clock(1, &node.options));
            return calendar.start_on(0, &mut node);
        }
    }
}

#[test]
fn an_idle_primary_with_a_pending_record_logs_the_time() {
    let node = Node::primary(options().option("max-downtime-seconds", "1"));
    assert_eq!(node.ask(PENDING), "[acquired]");
    for _ in 0..2 {
        let end = node.number("wal_lsn");
        wait_until("the log has a newer time", || node.number("wal_synced_lsn") > end);
    }
}
