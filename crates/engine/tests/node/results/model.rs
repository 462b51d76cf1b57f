//! Runs each command on a primary and on the oracle, and compares them.

use std::collections::{BTreeSet, VecDeque};
use std::mem::swap;
use std::sync::Arc;

use idem_engine::{Retry, Session};
use idem_protocol::Lsn;
use idem_protocol::horizon::{Horizon, HorizonCause};
use idem_protocol::resp::value::Value;
use idem_protocol::results::{Answer, Budget, Read};
use idem_results::Reader;
use idem_wal::storage::sim::SimStorage;

use super::member::{Member, Setup};
use crate::support::{Executed, World};

/// A connection whose requests, reads and deliveries are separate steps.
#[derive(Default)]
struct Client {
    session: Session,
    oracle_session: Session,
    lines: VecDeque<String>,
    load: Option<Load>,
}

enum Load {
    Requested(Vec<Read>, Budget, Arc<Reader<SimStorage>>),
    Read(Vec<(Read, Answer)>, Budget),
}

pub(super) struct Model {
    pub(super) primary: Member,
    pub(super) replica: Member,
    oracle: World,
    keys: &'static [&'static str],
    clients: [Client; 3],
    /// The ends of the primary's and the oracle's log after each command.
    ends: Vec<(Lsn, Lsn)>,
    /// The cursor of a scan of database 0, and the keys that it must still return.
    scan: Option<(String, BTreeSet<String>)>,
}

impl Model {
    pub(super) fn new(setup: Setup, keys: &'static [&'static str]) -> Model {
        let [primary, replica] = Member::pair(setup);
        let oracle = World::new();
        let ends = vec![(Lsn::ZERO, oracle.node.appended())];
        Model {
            primary,
            replica,
            oracle,
            keys,
            clients: Default::default(),
            ends,
            scan: None,
        }
    }

    /// Runs commands without an interruption.
    pub(super) fn run(&mut self, lines: Vec<String>) {
        self.clients[0].lines = lines.into();
        assert!((0..10_000).any(|_| {
            self.step(0, Vec::new);
            self.clients[0].lines.is_empty()
        }));
    }

    /// One step of a client. An idle client first takes new commands.
    pub(super) fn step(&mut self, client: usize, lines: impl FnOnce() -> Vec<String>) {
        let client = &mut self.clients[client];
        let world = &mut self.primary.world;
        if client.lines.is_empty() {
            client.lines = lines().into();
        }
        match client.load.take() {
            Some(Load::Requested(reads, mut budget, reader)) => {
                let answers = reads
                    .into_iter()
                    .map(|read| (read.clone(), reader.read(&read, &mut budget, &mut Vec::new())));
                client.load = Some(Load::Read(answers.collect(), budget));
                return;
            }
            Some(Load::Read(answers, budget)) => client.session.loads.deliver(answers, budget),
            None => {}
        }
        let mut wanted = client.session.loads.take_wanted(2);
        while wanted.is_none()
            && let Some(line) = client.lines.front()
        {
            let horizon_before = world.node.keyspace().horizon();
            let flushes_operation = flushes_operation(&self.oracle, &client.oracle_session, line);
            let actual = run_as(world, &mut client.session, line);
            if actual.outcome == Err(Retry::LoadFirst) {
                wanted = Some(
                    client
                        .session
                        .loads
                        .take_wanted(2)
                        .expect("the command would wait for ever"),
                );
                continue;
            }
            let expected = run_as(&mut self.oracle, &mut client.oracle_session, line);
            assert_eq!(actual.text(), expected.text(), "wrong reply to {line}");
            // A flush also counts the expired records that are not removed yet, so only then may the two nodes differ.
            let horizon = world.node.keyspace().horizon();
            if expected.written.concat().contains("flush") {
                let is_set = horizon == Some(Horizon::fixed(world.now(), HorizonCause::Flush));
                assert!(
                    is_set || (!flushes_operation && horizon == horizon_before),
                    "wrong horizon after {line}"
                );
                match world.serve("HORIZON").text().as_str() {
                    "nil" => self.oracle.line("HORIZON CLEAR"),
                    age_ms => self.oracle.line(&format!("HORIZON SET {age_ms}")),
                };
            }
            self.ends
                .push((world.node.appended(), self.oracle.node.appended()));
            if let Some((_, due)) = &mut self.scan {
                // A transaction can delete a key and create it again.
                let written = expected.written.concat();
                due.retain(|key| {
                    ![&format!("delete {key}"), "flush", "aborted"]
                        .iter()
                        .any(|word| written.contains(word))
                });
            }
            client.lines.pop_front();
            if client.session.queued().is_none() {
                break;
            }
        }
        client.load =
            wanted.map(|(reads, budget)| Load::Requested(reads, budget, world.results.owner.reader()));
    }

    pub(super) fn advance(&mut self, ms: u64) {
        self.oracle.now += ms;
        self.primary.world.now += ms;
        let live = self.live_keys();
        self.scan
            .iter_mut()
            .for_each(|(_, due)| due.retain(|key| live.contains(key)));
    }

    /// Restarts the primary without up to `lost` unsynced records.
    pub(super) fn crash(&mut self, snapshot: usize, lost: usize) {
        let ends = self.primary.world.log.ends();
        let now = self.oracle.now;
        let end = ends[ends.len().saturating_sub(lost + 1)].max(self.primary.world.node.synced());
        self.primary.recover(snapshot, end);
        self.ends.retain(|(primary, _)| *primary <= end);
        self.oracle = self.oracle.state_at(self.ends[self.ends.len() - 1].1);
        self.oracle.now = now;
        self.clients = Default::default();
        self.scan = None;
    }

    fn live_keys(&self) -> BTreeSet<String> {
        let live = self.oracle.node.keyspace().iter().filter(|(db, entry)| {
            *db == self.primary.world.session.db && !entry.deadline().has_expired(self.oracle.now())
        });
        live.map(|(_, entry)| entry.key().escape_ascii().to_string())
            .collect()
    }

    /// One step of a scan between other events.
    pub(super) fn scan(&mut self) {
        let live = self.live_keys();
        let (mut cursor, mut due) = self.scan.take().unwrap_or_else(|| ("0".to_owned(), live.clone()));
        for key in scan_step(&mut self.primary.world, &mut cursor) {
            assert!(live.contains(&key), "wrong reply: SCAN has returned {key}");
            due.remove(&key);
        }
        assert!(
            cursor != "0" || due.is_empty(),
            "wrong reply: SCAN has missed {due:?}"
        );
        self.scan = (cursor != "0").then_some((cursor, due));
    }

    /// Checks that no crash after a reply, with any clock, takes the reply back.
    pub(super) fn check_dependencies(&mut self) {
        let world = &mut self.primary.world;
        for key in self.keys {
            let line = format!("PEXPIRETIME {key}");
            let executed = world.serve(&line);
            assert_eq!(
                executed.text(),
                self.oracle.line(&line).text(),
                "wrong reply to {line}"
            );
            let end = executed.depends_on.max(world.node.synced());
            if executed.text() == "-2" && (end < world.node.appended() || world.node.log_time() < world.now())
            {
                assert_eq!(
                    world.state_at(end).line(&line).text(),
                    "-2",
                    "the miss on {key} is too early"
                );
            }
        }
    }

    /// Checks the contents, the counts, KEYS and a quiet scan.
    pub(super) fn check(&mut self) {
        self.check_dependencies();
        self.primary.check_counts();
        assert_eq!(
            self.primary.world.serve("HORIZON").text(),
            self.oracle.line("HORIZON").text(),
            "wrong horizon"
        );
        for db in [1, 0] {
            self.primary.world.session.db = db;
            let live = Vec::from_iter(self.live_keys());
            let world = &mut self.primary.world;
            let mut listed = strings(&world.serve("KEYS *").reply.expect("a reply"));
            listed.sort();
            assert_eq!(
                (&listed, &scan_all(world)),
                (&live, &live),
                "wrong reply to KEYS or SCAN"
            );
        }
        let now = self.oracle.now();
        assert_eq!(
            self.primary.world.contents(now),
            self.oracle.contents(now),
            "wrong contents"
        );
    }

    pub(super) fn finish(mut self) {
        for client in 1..self.clients.len() {
            assert!((0..10_000).any(|_| {
                self.step(client, Vec::new);
                self.clients[client].lines.is_empty()
            }));
        }
        while self.scan.is_some() {
            self.scan();
        }
        self.run(vec![format!("MGET {}", self.keys.join(" "))]);
        self.check();
        self.primary.check_copies(&mut self.replica, self.keys);
        self.primary.check_expiry(&mut self.replica);
    }
}

/// Whether `line` is a flush outside a transaction, and removes a live IDEM record.
fn flushes_operation(oracle: &World, session: &Session, line: &str) -> bool {
    let is_flushed = |db| line == "FLUSHALL" || (line == "FLUSHDB" && db == session.db);
    let mut entries = oracle.node.keyspace().iter();
    session.queued().is_none()
        && entries.any(|(db, entry)| {
            is_flushed(db) && entry.is_idem() && !entry.deadline().has_expired(oracle.now())
        })
}

fn run_as(world: &mut World, session: &mut Session, line: &str) -> Executed {
    swap(&mut world.session, session);
    let executed = world.line(line);
    swap(&mut world.session, session);
    executed
}

fn strings(array: &Value) -> Vec<String> {
    let items = array.as_items().expect("an array").iter();
    items
        .filter_map(|item| Some(item.as_bytes()?.escape_ascii().to_string()))
        .collect()
}

pub(super) fn scan_step(world: &mut World, cursor: &mut String) -> Vec<String> {
    let reply = world
        .serve(&format!("SCAN {cursor} COUNT 1"))
        .reply
        .expect("a reply");
    *cursor = strings(&reply).remove(0);
    strings(&reply.as_items().expect("an array")[1])
}

/// The sorted keys of a whole scan, with any duplicates.
pub(super) fn scan_all(world: &mut World) -> Vec<String> {
    let mut cursor = "0".to_owned();
    let mut keys = scan_step(world, &mut cursor);
    while cursor != "0" {
        keys.extend(scan_step(world, &mut cursor));
    }
    keys.sort();
    keys
}
