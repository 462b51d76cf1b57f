//! The server with its default options in a real cgroup, of version 1 or 2.

use std::fs;
use std::path::{Path, PathBuf};

use idem_testsuite::nodes::{Node, text};
use idem_testsuite::process::client::encode_command;
use idem_testsuite::process::{Client, IdemdOptions};
use idem_testsuite::testdir::TestDir;

const DEPTH: u64 = 200;
const OWNER: &[u8] = &[b'o'; 32];

/// A cgroup with a limit, and a child without one for the server.
///
/// A lower limit needs a new cgroup, because the kernel refuses a limit below the files that a dead server has left in memory.
struct Cgroup {
    dir: PathBuf,
    limit_file: &'static str,
}

impl Cgroup {
    fn create(name: &str, limit_mb: u64) -> Cgroup {
        let own = fs::read_to_string("/proc/self/cgroup").unwrap();
        let (parent, limit_file) = match own.lines().find_map(|line| line.split_once(":memory:")) {
            Some((_, path)) => (format!("/sys/fs/cgroup/memory{path}"), "memory.limit_in_bytes"),
            // In version 2, only the root may have both processes and children with a controller.
            None => ("/sys/fs/cgroup".to_owned(), "memory.max"),
        };
        let dir = Path::new(&parent).join(format!("idem-{name}-{}", std::process::id()));
        fs::create_dir_all(dir.join("server")).unwrap();
        let cgroup = Cgroup { dir, limit_file };
        cgroup.set_limit(limit_mb);
        // Swap would hide an excess. A kernel without swap lacks these files.
        for file in ["memory.swap.max", "server/memory.swappiness"] {
            let _ = fs::write(cgroup.dir.join(file), "0");
        }
        cgroup
    }

    fn set_limit(&self, limit_mb: u64) {
        fs::write(self.dir.join(self.limit_file), (limit_mb << 20).to_string()).unwrap();
    }

    fn options(&self) -> IdemdOptions {
        let procs = self.dir.join("server/cgroup.procs");
        let enter = [
            "sh".into(),
            "-c".into(),
            r#"unset IDEM_TEST_NO_CGROUP; echo $$ > "$0" && exec "$@""#.into(),
            procs.into(),
        ];
        IdemdOptions::default().through(enter.into())
    }
}

impl Drop for Cgroup {
    fn drop(&mut self) {
        let _ = fs::remove_dir(self.dir.join("server")).and(fs::remove_dir(&self.dir));
    }
}

/// The files in a memory file system would count against the limit.
fn start_on_disk(options: IdemdOptions) -> Node {
    let dir = TestDir::under(Path::new(env!("CARGO_TARGET_TMPDIR")), "cgroup", 1);
    let mut node = Node::in_dir(dir, options);
    node.start();
    node
}

/// Sends one action for a batch of keys, and counts the replies that begin with `expected`. The others must be OOM.
fn batch(client: &mut Client, first: u64, action: &[u8], last: &[u8], expected: &str) -> u64 {
    let command = |key| {
        encode_command(&[
            b"IDEM",
            format!("{key:0800}").as_bytes(),
            action,
            &[b'f'; 64],
            OWNER,
            last,
        ])
    };
    client
        .send_raw(&Vec::from_iter((first..first + DEPTH).map(command)).concat())
        .unwrap();
    let replies = (0..DEPTH).map(|_| text(&client.receive().unwrap()));
    let accepted = replies.filter(|reply| !reply.starts_with("-OOM "));
    accepted
        .inspect(|reply| assert!(reply.starts_with(expected), "{reply}"))
        .count() as u64
}

#[test]
#[ignore = "needs root"]
fn a_full_server_answers_oom_and_restarts_with_every_key() {
    let cgroups = ["primary", "replica"].map(|name| Cgroup::create(name, 256));
    let mut node = start_on_disk(cgroups[0].options());
    let mut client = node.client();
    let begin = |client: &mut Client, first| batch(client, first, b"BEGIN", b"600000000", "[acquired");
    let complete = |client: &mut Client, first| batch(client, first, b"COMPLETE", &[b'r'; 16 << 10], ":1");
    // The results exceed the limit, so they must leave the memory.
    let mut keys = 0;
    while keys < 18_000 {
        assert_eq!(
            (begin(&mut client, keys), complete(&mut client, keys)),
            (DEPTH, DEPTH)
        );
        keys += DEPTH;
    }
    let first_pending = keys;
    while keys % DEPTH == 0
        && let acquired @ 1.. = begin(&mut client, keys)
    {
        keys += acquired;
    }
    assert!(node.number("used_memory") > 100 << 20);

    // A full server still takes results, also during a snapshot and a copy.
    assert!(!node.ask("BGSAVE").starts_with('-'));
    // The start includes a copy of about 460 MB, which can take longer than an ordinary start beside other tests.
    let copying = cgroups[1]
        .options()
        .start_timeout(std::time::Duration::from_secs(150));
    let mut replica = start_on_disk(copying.option("replicaof", node.address.to_string()));
    for first in (first_pending..first_pending + 6000).step_by(200) {
        assert_eq!(complete(&mut client, first), DEPTH);
    }
    node.settle();
    replica.catch_up(&node);
    for node in [&mut replica, &mut node] {
        node.kill_and_start();
        assert_eq!(node.number("idem_records"), keys);
    }

    node.kill();
    let small = Cgroup::create("small", 128);
    let failure = node.refused_start_with(&small.options());
    assert!(
        failure
            .stderr
            .contains("does not fit into the cgroup's memory limit of 128mb"),
        "{failure:?}"
    );
}

/// The cure in "Memory is full" of `docs/guides/runbook.md`.
#[test]
#[ignore = "needs root"]
fn a_higher_limit_ends_oom_only_after_a_restart() {
    let cgroup = Cgroup::create("raised", 128);
    let mut node = start_on_disk(cgroup.options());
    let begin = |node: &Node, first| batch(&mut node.client(), first, b"BEGIN", b"600000000", "[acquired");
    let mut next = 0;
    while begin(&node, next) > 0 {
        next += DEPTH;
    }
    let records = node.number("idem_records");

    cgroup.set_limit(512);
    assert_eq!(begin(&node, next), 0);
    let refusal = node.ask("CONFIG SET maxmemory 256mb");
    assert!(refusal.contains("limit of 128mb allows at most"), "{refusal}");

    node.stop();
    node.start();
    assert_eq!(node.number("idem_records"), records);
    assert_eq!(begin(&node, next), DEPTH);
    node.kill();
}

#[test]
#[ignore = "needs root"]
fn a_value_above_its_share_is_refused() {
    let cgroup = Cgroup::create("shares", 4096);
    let node = Node::primary(cgroup.options());
    let refusal = |options| Node::new("other", options).refused_start().stderr;
    for (name, value, share) in [
        ("maxmemory", "3073mb", "3gb"),
        ("maxmemory", "0", "3gb"),
        ("client-buffers-total", "1gb", "256mb"),
        ("result-memory-bytes", "0", "256mb"),
    ] {
        for error in [
            node.ask(&format!("CONFIG SET {name} {value}")),
            refusal(cgroup.options().option(name, value)),
        ] {
            assert!(
                error.contains(&format!("limit of 4gb allows at most {share};")),
                "{error}"
            );
        }
        assert_eq!(node.ask(&format!("CONFIG SET {name} {share}")), "OK");
    }
    node.kill();
    let tiny = Cgroup::create("tiny", 64);
    assert!(refusal(tiny.options()).contains("raise it to at least 128mb"));
}
