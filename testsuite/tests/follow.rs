//! `walctl dump --follow` beside a real server prints each record once and in order.

use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::mpsc::Receiver;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use idem_protocol::resp::value::Value;
use idem_testsuite::files;
use idem_testsuite::nodes::Node;
use idem_testsuite::process::kill::Process;
use idem_testsuite::process::kill::read_lines;
use idem_testsuite::process::{Client, IdemdOptions, binaries};
use rustix::process::Signal;
use serde_json::Value as Json;

/// How long a line may take. Generous: a busy machine must not fail a test.
const TIMEOUT: Duration = Duration::from_secs(60);

struct Follow {
    process: Process,
    lines: Receiver<String>,
    notes: Receiver<String>,
    /// The lsn of each printed record.
    lsns: Vec<u64>,
}

impl Follow {
    fn start(dir: &Path, options: &[&str]) -> Follow {
        let mut child = Command::new(binaries::walctl())
            .args(["dump", "--follow", "--json"])
            .args(options)
            .arg(dir)
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .expect("walctl starts");
        Follow {
            lines: read_lines(child.stdout.take().expect("stdout is a pipe")),
            notes: read_lines(child.stderr.take().expect("stderr is a pipe")),
            process: Process::new(child),
            lsns: Vec::new(),
        }
    }

    /// The next record that is not a Clock or Seal record.
    fn next(&mut self) -> Json {
        loop {
            let line = self.lines.recv_timeout(TIMEOUT).expect("a line within the time");
            let line: Json = serde_json::from_str(&line).expect("each line is JSON");
            self.lsns
                .push(line["lsn"].as_u64().expect("each line has an lsn"));
            if line["name"] != "Clock" && line["name"] != "Seal" {
                return line;
            }
        }
    }

    fn expect_epoch(&mut self, epoch: u64) {
        let line = self.next();
        assert_eq!(
            (&line["name"], line["epoch"].as_u64()),
            (&Json::from("EpochStart"), Some(epoch))
        );
    }

    /// Waits for the two transitions of each of these keys, in order.
    fn expect_keys(&mut self, numbers: std::ops::Range<u32>) {
        for number in numbers {
            for state in ["pending", "completed"] {
                let line = self.next();
                assert_eq!(
                    (&line["key"], &line["state"]),
                    (&Json::from(key(number)), &Json::from(state))
                );
            }
        }
    }
}

fn key(number: u32) -> String {
    format!("order:{number}")
}

/// Begins and completes keys with results of 20 KB; each is acknowledged.
fn work(client: &mut Client, numbers: std::ops::Range<u32>) {
    let result = vec![b'r'; 20_000];
    for number in numbers {
        let key = key(number);
        let begin: [&[u8]; 6] = [b"IDEM", key.as_bytes(), b"BEGIN", b"print", b"owner", b"600000"];
        let reply = client.call(&begin).expect("the server replies");
        assert!(
            matches!(&reply, Value::Array(items) if items.first() == Some(&Value::Bulk(b"acquired".to_vec()))),
            "{reply:?}"
        );
        let complete: [&[u8]; 6] = [b"IDEM", key.as_bytes(), b"COMPLETE", b"print", b"owner", &result];
        assert_eq!(client.call(&complete).expect("the server replies"), Value::Int(1));
    }
}

#[test]
fn each_record_is_printed_once_through_rotations_a_kill_and_restarts() {
    let mut node = Node::primary_on_real_disk(IdemdOptions::default().small_files());
    let mut follow = Follow::start(&node.data, &[]);
    follow.expect_epoch(1);
    let first = files::segments(&node.data);
    let mut written = 0;
    for round in 2..6 {
        // Each round writes 2 MiB, which causes rotations, snapshots and retention.
        // Waiting after every ten keys keeps the reader ahead of retention.
        for _ in 0..10 {
            work(&mut node.client(), written..written + 10);
            follow.expect_keys(written..written + 10);
            written += 10;
        }
        if round % 2 == 0 {
            node.kill();
        } else {
            node.stop();
        }
        node.start();
        follow.expect_epoch(round);
    }
    assert!(
        !files::segments(&node.data).contains(&first[0]),
        "the first segment is gone"
    );
    assert!(
        follow.lsns.windows(2).all(|pair| pair[0] < pair[1]),
        "each record comes once, in order"
    );
    node.stop();
    // A shell starts background jobs with SIGINT ignored, so the test uses SIGTERM.
    follow.process.signal(Signal::TERM);
    let status = follow.process.wait_exit(TIMEOUT).expect("walctl exits");
    assert_eq!(status.signal(), Some(Signal::TERM.as_raw()));
    assert_eq!(follow.notes.iter().collect::<Vec<_>>(), [""; 0]);
}

#[test]
fn to_time_ends_the_dump_on_an_idle_server() {
    let node = Node::primary_on_real_disk(IdemdOptions::default());
    // First with an empty log, then with records.
    for keys in [0..0, 0..5] {
        work(&mut node.client(), keys.clone());
        let since = SystemTime::now().duration_since(UNIX_EPOCH).expect("after 1970");
        let limit = (since.as_millis() + 500).to_string();
        let mut follow = Follow::start(&node.data, &["--to-time", &limit]);
        follow.expect_epoch(1);
        follow.expect_keys(keys);
        let status = follow.process.wait_exit(TIMEOUT).expect("it ends by itself");
        assert_eq!(status.code(), Some(0));
        let notes = Vec::from_iter(follow.notes.iter());
        assert!(
            matches!(&notes[..], [only] if only.contains("reading the records until")),
            "{notes:?}"
        );
    }
    node.stop();
}
