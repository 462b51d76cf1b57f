//! The first copy and the full resync. A replica serves its old data or a complete copy, wherever it is killed.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use idem_testsuite::files;
use idem_testsuite::process::{Client, ClientError, IdemdOptions, Strace};
use idem_testsuite::wait::wait_until;

use crate::replication::fixture::{
    Load, Node, Proxy, asynchronous, contents, options, outrun_the_log, pair_with, proxied_pair_with,
    quick_or_long, stop_and_compare, text, write_kib,
};

/// With a fixed layout, a copy is slightly larger: a snapshot of 256 KiB, and 256 KiB of log.
const COPY_BYTES: usize = 512 << 10;

/// A stopped replica that needs a full copy. The key `version` is the first and the last write of the primary.
pub(crate) struct Scenario {
    pub(crate) primary: Node,
    proxy: Proxy,
    pub(crate) replica: Node,
    /// The replica's directory before each round. Empty for a first copy.
    pub(crate) files: BTreeMap<PathBuf, Vec<u8>>,
    /// The replica has a log, which is only behind.
    has_log: bool,
}

/// Whether the replica serves the new copy. Asserts that it otherwise serves its old data or nothing.
fn serves_the_copy(replica: SocketAddr, has_log: bool) -> bool {
    let Ok(mut client) = Client::connect(replica) else {
        return false;
    };
    // A shorter timeout lets abandoned probes pile up in a slow server, which then answers none in time.
    client.set_timeout(Duration::from_secs(2));
    let Ok(reply) = client.call(&[b"GET", b"version"]).map(|reply| text(&reply)) else {
        return false;
    };
    let is_old = has_log && reply == "old";
    assert!(
        reply == "new" || is_old || reply.starts_with("-LOADING"),
        "the replica serves {reply}"
    );
    reply == "new"
}

impl Scenario {
    pub(crate) fn full_resync(options: IdemdOptions) -> Scenario {
        let (primary, proxy, replica) = proxied_pair_with(options);
        assert_eq!(primary.ask("SET version old"), "OK");
        replica.catch_up(&primary);
        assert_eq!(replica.ask("SAVE"), "OK");
        replica.stop();
        primary.ask("SET version partial");
        outrun_the_log(&primary);
        write_kib(&primary, 256);
        primary.ask("SET version new");
        let files = files::tree(&replica.data);
        Scenario {
            primary,
            proxy,
            replica,
            files,
            has_log: true,
        }
    }

    pub(crate) fn first_copy(options: IdemdOptions) -> Scenario {
        Scenario {
            files: BTreeMap::new(),
            has_log: false,
            ..Scenario::full_resync(options)
        }
    }

    fn serves_the_copy(&self) -> bool {
        serves_the_copy(self.replica.address, self.has_log)
    }

    /// Starts the killed replica, at first without data from the primary, and lets it finish the copy.
    pub(crate) fn recover(&mut self) {
        self.proxy.pause();
        let (links, address) = (self.proxy.links(), self.replica.address);
        std::thread::scope(|scope| {
            scope.spawn(|| self.replica.start());
            wait_until("the replica connects", || self.proxy.links() > links);
            serves_the_copy(address, self.has_log);
            self.proxy.resume();
        });
        wait_until("the replica serves the copy", || self.serves_the_copy());
        assert_eq!(contents(&self.replica), contents(&self.primary));
        self.assert_one_copy();
        self.replica.kill();
    }

    fn assert_one_copy(&self) {
        assert_eq!(self.replica.diverged(), [] as [PathBuf; 0]);
        assert!(!self.replica.data.join("next").exists());
    }

    fn kill_during_the_transfer(mut self) {
        for bytes in (0..=COPY_BYTES).step_by(COPY_BYTES / quick_or_long(4, 64)) {
            files::restore(&self.replica.data, &self.files);
            self.proxy.allow(bytes + 10);
            let process = self.replica.start_without_waiting();
            self.proxy.wait_until_paused();
            assert!(!self.serves_the_copy());
            drop(process);
            self.recover();
        }
        self.replica.start();
        stop_and_compare(&self.primary, &self.replica);
    }

    /// Starts the replica and kills it at its `when`-th call, or once it serves the copy. Returns true in the latter case.
    /// `prefix` is the command prefix that runs strace.
    pub(crate) fn kill_at_call(&self, calls: &str, when: u32, prefix: Vec<OsString>) -> bool {
        let kill = format!("{calls}:signal=SIGKILL:when={when}");
        println!("{kill}");
        let strace = Strace::launch(&self.replica.dir.path().join("trace"), &[&kill]);
        let traced = self.replica.options.clone().through([prefix, strace].concat());
        let process = self.replica.start_without_waiting_with(&traced);
        let mut has_survived = false;
        wait_until("the replica dies or finishes", || {
            has_survived = self.serves_the_copy();
            has_survived || process.wait_exit(Duration::ZERO).is_some()
        });
        has_survived
    }

    /// Kills the replica at its first call of a kind, then at the second, until it survives the whole copy.
    fn kill_at_every_step(mut self) {
        // strace counts each call separately. `?` marks calls that some architectures lack.
        const CALLS: [&str; 5] = ["?rename", "?renameat,renameat2", "fsync", "fdatasync", "pwrite64"];
        let mut stages = BTreeSet::new();
        for calls in &CALLS[..quick_or_long(3, 5)] {
            for when in 1.. {
                files::restore(&self.replica.data, &self.files);
                let has_survived = self.kill_at_call(calls, when, Vec::new());
                let exists = |name| self.replica.data.join(name).exists();
                if exists("next/control") {
                    stages.insert(["wal", "snap", "control"].map(exists));
                }
                self.recover();
                if has_survived {
                    break;
                }
            }
        }
        // strace counts per thread, so it could miss the installation. That moves three names out and three names in.
        assert_eq!(stages.len(), if self.has_log { 6 } else { 3 }, "{stages:?}");
        self.replica.start();
        stop_and_compare(&self.primary, &self.replica);
    }
}

#[test]
fn the_first_copy_survives_kills_during_the_transfer() {
    Scenario::first_copy(asynchronous().fixed_layout()).kill_during_the_transfer();
}

#[test]
fn full_resync_survives_kills_during_the_transfer() {
    Scenario::full_resync(asynchronous().fixed_layout()).kill_during_the_transfer();
}

#[test]
#[ignore = "needs strace"]
fn the_first_copy_survives_a_kill_at_every_step() {
    Scenario::first_copy(asynchronous().spilling()).kill_at_every_step();
}

#[test]
#[ignore = "needs strace"]
fn full_resync_survives_a_kill_at_every_step() {
    Scenario::full_resync(asynchronous().spilling()).kill_at_every_step();
}

#[test]
fn a_replica_that_was_away_too_long_resyncs_and_keeps_no_second_copy() {
    let mut scenario = Scenario::full_resync(asynchronous());
    scenario.proxy.allow(COPY_BYTES / 4);
    scenario.replica.start();
    let Scenario {
        primary,
        proxy,
        replica,
        ..
    } = &scenario;
    replica.wait_for("slave_priority", "0");
    let (run_id, mut client) = (replica.info("run_id"), replica.client());
    assert_eq!(text(&client.ask("GET version")), "old");
    assert_eq!(replica.ask("CONFIG SET timeout 777"), "OK");
    assert_eq!(primary.ask("SET during 1"), "OK");
    // A replica that makes a copy does not count.
    let replies = primary.ask("CONFIG SET sync-replicas 1; GET during; CONFIG SET sync-replicas 0");
    assert!(replies.starts_with("OK; -NOREPLICAS"), "{replies}");

    proxy.resume();
    replica.catch_up(primary);
    assert!(matches!(client.receive(), Err(ClientError::Closed)));
    assert_eq!(replica.info("run_id"), run_id);
    assert_eq!(replica.ask("CONFIG GET timeout"), "[timeout 777]");
    assert_eq!(replica.number("slave_priority"), 100);
    assert_eq!(primary.number("sync_full"), 2);
    scenario.assert_one_copy();
    stop_and_compare(primary, replica);
}

#[test]
fn a_promotion_abandons_an_unfinished_copy() {
    let Scenario {
        primary: _primary,
        proxy,
        mut replica,
        ..
    } = Scenario::full_resync(asynchronous().fixed_layout());
    proxy.allow(COPY_BYTES);
    replica.start();
    proxy.wait_until_paused();
    replica.promote();
    proxy.resume();
    assert_eq!(replica.ask("SET promoted 1"), "OK");
    replica.remove_replicaof();
    replica.kill_and_start();
    assert_eq!(replica.ask("MGET version promoted"), "[old 1]");
    stop_and_compare(&replica, &Node::replica(replica.address, asynchronous()));
}

#[test]
fn a_copy_of_a_snapshot_under_load_is_exact() {
    // The primary begins to wait for the replica under this load. With real timeouts, a stall would close the load's connections.
    let primary = Node::primary(options().spilling().option("snapshot-wal-bytes", "512kb"));
    let load = Load::start(&primary);
    wait_until("the primary has a snapshot", || {
        primary.number("wal_last_snapshot_lsn") > 0
    });
    let replica = Node::replica(primary.address, options().busy());
    load.stop();
    // The load deletes results, so the replica may have added a snapshot of its own.
    assert!(!files::snapshots(&replica.data).is_empty());
    stop_and_compare(&primary, &replica);
}

#[test]
fn a_copy_of_a_snapshot_without_later_records_can_continue() {
    let primary = Node::primary(options());
    assert_eq!(primary.ask("SELECT 5; SET a 1; SAVE"), "OK; OK; OK");
    let mut replica = Node::replica(primary.address, options());
    replica.kill_and_start();
    replica.catch_up(&primary);
    primary.ask("SELECT 5; SET b 1");
    stop_and_compare(&primary, &replica);
    assert!(replica.diverged().is_empty());
}

/// The replica's log ends one record before the primary's oldest segment, at its start, or one record into it.
#[test]
fn a_replica_continues_exactly_if_the_primary_has_its_next_record() {
    for (records, copies) in [(1, 2), (2, 1), (3, 1)] {
        let (primary, mut replica) = pair_with(asynchronous());
        assert_eq!(primary.ask("CONFIG SET wal-keep-bytes 0"), "OK");
        let first_segment = files::segments(&primary.data).remove(0);
        // Two of these records fit into a segment.
        for record in 1..=4 {
            primary
                .client()
                .call(&[b"SET", b"k", &vec![record; 400 << 10]])
                .unwrap();
            if record == records {
                replica.catch_up(&primary);
                replica.stop();
            }
        }
        primary.settle_with_new_snapshots();
        assert!(!first_segment.exists(), "the primary has kept its first segment");
        replica.start();
        primary.ask("INCR n");
        replica.catch_up(&primary);
        assert_eq!(primary.number("sync_full"), copies, "with {records} records");
        stop_and_compare(&primary, &replica);
    }
}
