//! Goal: a completion that is torn on the disk is never recovered in halves.
//!
//! Method: a real server gets a COMPLETE, but [may write only the first bytes](idem_testsuite::process::tear) of its frame,
//! and is killed. After the restart, the key must be pending with the deadline of its BEGIN, or completed with its whole result
//! and the exact deadline of its COMPLETE. Each round lets more bytes through, until the record is whole. That last round
//! tears the frame after the record, which is where a broken server would have put the deadline.
//!
//! The default run tears at every seventh byte, and `IDEM_LONG=1` at every byte.

use idem_testsuite::env::quick_or_long;
use idem_testsuite::invariants::completed_has_deadline;
use idem_testsuite::nodes::{Node, send, text};
use idem_testsuite::process::binaries::sabotaged_idemd;
use idem_testsuite::process::{IdemdOptions, tear};
use idem_testsuite::rng::Rng;
use idem_testsuite::walctl;

const TTL_MS: u64 = 86_400_000;
const RESULT: &str = "receipt-0123456789";
/// The frame of a completion is shorter than this.
const FRAME_BYTES_MAX: u64 = 160;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Victim {
    Primary,
    Replica,
}

/// A key as the server shows it.
#[derive(Debug, PartialEq)]
struct Seen {
    state: String,
    /// The record ends with the whole result.
    has_result: bool,
    deadline_ms: String,
}

struct Bench {
    primary: Node,
    /// Present if it is the victim.
    replica: Option<Node>,
    has_keep: bool,
}

impl Bench {
    fn victim(&mut self) -> &mut Node {
        self.replica.as_mut().unwrap_or(&mut self.primary)
    }

    fn read(node: &Node, key: &str) -> Seen {
        let mut client = node.client();
        let record = client.ask(&format!("IDEM {key} INSPECT"));
        let field = |name: &str| record.entry(name.as_bytes()).map_or_else(|| text(&record), text);
        Seen {
            state: field("state"),
            has_result: text(&client.ask(&format!("GET {key}"))).ends_with(RESULT),
            deadline_ms: field("deadline_ms"),
        }
    }

    /// The state after the completion of `pending`. KEEP counts the TTL from the COMPLETE, whose time the log has.
    fn completed(&self, key: &str, pending: &Seen) -> Seen {
        let records = walctl::dump(&self.primary.data, &["--key", key]).lines;
        let completion = records.iter().find(|record| record["state"] == "completed");
        let deadline_ms = match completion.and_then(|record| record["time_ms"].as_u64()) {
            Some(time_ms) if self.has_keep => format!(":{}", time_ms + TTL_MS),
            _ => pending.deadline_ms.clone(),
        };
        Seen {
            state: "completed".to_owned(),
            has_result: true,
            deadline_ms,
        }
    }

    /// Starts the victim again. It then has no write of its own left to do, so its next frame is the completion.
    fn restart_at_rest(&mut self) {
        if let Some(replica) = &self.replica {
            replica.catch_up(&self.primary);
        }
        self.victim().kill_and_start();
        if let Some(replica) = &self.replica {
            replica.catch_up(&self.primary);
        }
    }

    /// Tears the COMPLETE of `key` after `bytes`. Returns whether the key has recovered as completed, or an error for half a completion.
    fn tear(&mut self, key: &str, bytes: u64) -> Result<bool, String> {
        let pending = Bench::read(&self.primary, key);
        let victim = self.victim();
        tear::wait_for_spares(&victim.data);
        let offset = tear::next_frame_offset(walctl::verify(&victim.data).last());
        tear::limit_writes(victim.server().pid(), Some(offset + bytes)).unwrap();
        let mut client = self.primary.client();
        send(&mut client, &format!("IDEM {key} COMPLETE print owner {RESULT}"));
        let victim = self.victim();
        victim.wait_for_log(tear::WRITE_FAILED);
        victim.kill();
        let verdict = walctl::verify(&victim.data);
        let is_torn = verdict.verdict() == "TORN_TAIL" && tear::next_frame_offset(verdict.last()) == offset;
        let is_acknowledged = client.receive().is_ok();

        // A replica would get the record again at once, which would hide what it has recovered.
        if self.replica.is_some() {
            self.primary.pause();
        }
        self.victim().start();
        let recovered = Bench::read(self.victim(), key);
        self.primary.resume();
        let completed = self.completed(key, &pending);
        let expected = if is_torn { &pending } else { &completed };
        if recovered.has_result && recovered.deadline_ms != completed.deadline_ms {
            return Err(format!(
                "torn after {bytes} bytes, {key} has recovered its result without its deadline: {recovered:?}"
            ));
        }
        assert_eq!(recovered, *expected, "torn after {bytes} bytes");
        match &self.replica {
            None => assert!(
                !(is_torn && is_acknowledged),
                "a client has seen a torn completion"
            ),
            Some(replica) => {
                let on_primary = Bench::read(&self.primary, key);
                replica.catch_up(&self.primary);
                assert_eq!(Bench::read(replica, key), on_primary);
                self.restart_at_rest();
            }
        }
        Ok(!is_torn)
    }
}

/// Tears completions after more and more bytes, until one is whole. Returns the number of torn ones and the victim's log,
/// or a violation.
fn tear_completions(
    options: &IdemdOptions,
    victim: Victim,
    has_keep: bool,
) -> Result<(usize, walctl::Output), String> {
    let mut options = options.clone().option("wal-segment-bytes", "1mb");
    if victim == Victim::Replica {
        // The test writes to the primary, and reads it, while the replica is down.
        options = options.option("sync-replicas", "0");
    }
    let primary = Node::primary(options.clone());
    let replica = (victim == Victim::Replica).then(|| Node::replica(primary.address, options));
    let step = quick_or_long(7, 1);
    let first = Rng::new(primary.dir.seed())
        .part(has_keep.into())
        .between(1, step);
    let cuts = Vec::from_iter((first..FRAME_BYTES_MAX).step_by(step.try_into().unwrap()));
    let key = |bytes: u64| format!("order:{bytes:03}");
    let keep = if has_keep { " HOLD 600000 KEEP" } else { "" };
    for bytes in &cuts {
        let begin = format!("IDEM {} BEGIN print owner {TTL_MS}{keep}", key(*bytes));
        assert_eq!(primary.ask(&begin), "[acquired]");
    }
    // A broken server writes the last deadline with this command.
    assert_eq!(primary.ask("DBSIZE; SET begun 1"), format!(":{}; OK", cuts.len()));
    let mut bench = Bench {
        primary,
        replica,
        has_keep,
    };
    bench.restart_at_rest();

    for (torn, bytes) in cuts.iter().enumerate() {
        if !bench.tear(&key(*bytes), *bytes)? {
            continue;
        }
        // The owner can repeat a torn COMPLETE.
        for key in cuts[..torn].iter().map(|bytes| key(*bytes)) {
            let repeat =
                format!("IDEM {key} COMPLETE print owner {RESULT}; IDEM {key} BEGIN print other 1000");
            assert_eq!(bench.primary.ask(&repeat), format!(":1; [completed {RESULT}]"));
        }
        return Ok((torn, walctl::dump(&bench.victim().data, &[])));
    }
    panic!("no completion fits {FRAME_BYTES_MAX} bytes");
}

#[test]
fn torn_completion() {
    let options = IdemdOptions::default();
    for victim in [Victim::Primary, Victim::Replica] {
        for has_keep in [false, true] {
            let (torn, log) = tear_completions(&options, victim, has_keep)
                .unwrap_or_else(|violation| panic!("{violation}"));
            let keep = if has_keep { "with" } else { "without" };
            println!(
                "{victim:?}, {keep} KEEP: {torn} torn completions were pending, and the next one was whole"
            );
            assert!(torn >= 12, "only {torn} completions were torn");
            let violations = completed_has_deadline::in_log(&log.lines, |key| key.starts_with("order:"));
            assert_eq!(violations, [] as [String; 0]);
        }
    }
}

/// The replica's record comes from its primary, so the same bugs must show there.
fn check_caught(sabotage: &str, has_keep: bool) {
    let options = IdemdOptions::for_binary(sabotaged_idemd()).env("IDEM_SABOTAGE", sabotage);
    for victim in [Victim::Primary, Victim::Replica] {
        // By chance, both records of a broken server can share one frame.
        let violation = (0..5).find_map(|_| tear_completions(&options, victim, has_keep).err());
        let violation = violation.unwrap_or_else(|| panic!("{sabotage} is not caught on the {victim:?}"));
        println!("{sabotage} is caught on the {victim:?}: {violation}");
    }
}

#[test]
fn a_server_that_writes_the_deadline_in_a_second_record_fails() {
    check_caught("deadline-in-second-record", false);
}

/// Only with KEEP does COMPLETE change the deadline, so only KEEP exposes this bug.
#[test]
fn a_server_that_writes_a_result_without_its_deadline_fails() {
    check_caught("eternal-result", true);
}
