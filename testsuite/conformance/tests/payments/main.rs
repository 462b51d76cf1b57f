//! Workers of all languages run payments of three steps, while the test kills and pauses them and kills primaries.
//!
//! A worker's effect is a row in PostgreSQL, which the test writes when the worker's step begins. No table has a unique
//! index, so only idemd and the fencing token prevent a second row.

#![allow(clippy::unwrap_used, reason = "test helpers may panic")]

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::thread::{scope, sleep};
use std::time::Duration;

use clap::ValueEnum;
use idem_conformance::agent::{Agent, Call, Executor};
use idem_conformance::library::Library;
use idem_harness::cluster::{Cluster, Timeouts};
use idem_harness::env::quick_or_long;
use idem_harness::nodes::{options, reserve_port};
use idem_harness::process::postgres::{Postgres, Session};
use idem_harness::require::skip;
use idem_harness::rng::Rng;
use idem_harness::wait::{TIMEOUT, wait_up_to};
use rustix::process::Signal;
use serde_json::{Value, json};

const HOLD_MS: usize = 2000;
/// The calls that run at once.
const DRIVERS: u64 = 12;
/// A driver gives up a silent worker, whose work then hangs.
const PATIENCE: Duration = Duration::from_secs(8);
/// One payment for each library.
const OWN_PAYMENTS: [u64; 7] = [2, 3, 5, 6, 8, 9, 10];
const STEPS: [(&str, &str); 3] = [
    ("authorize", "repeatable"),
    ("ledger", "resolver"),
    ("receipt", "resolver"),
];

struct Worker {
    library: Library,
    process: Mutex<(Arc<Agent>, Arc<Executor>)>,
    /// Locked during a pause or a restart.
    fault: Mutex<()>,
}

#[derive(Clone, Copy, PartialEq)]
enum Fault {
    Kill,
    /// For this many milliseconds.
    Pause(usize),
    /// The worker's write to the ledger arrives after a successor has finished the payment.
    PauseUntilPaid,
}

#[derive(Default)]
struct Payment {
    /// The token and the library of each attempt.
    attempts: Vec<(u64, Library)>,
    results: BTreeSet<String>,
    is_receipt_assumed: bool,
    has_had_fault: bool,
}

struct Shop {
    store: Value,
    workers: Vec<Worker>,
    queue: Mutex<VecDeque<u64>>,
    payments: Mutex<BTreeMap<u64, Payment>>,
    refused_writes: AtomicU64,
}

fn start_worker(library: Library, store: &Value) -> (Arc<Agent>, Arc<Executor>) {
    let agent = Agent::start(library);
    let options = json!({"prefix": "pay:", "hold_ms": HOLD_MS, "renew_for_ms": 10_000, "resumable": true});
    let executor = agent.try_open(store, &options).unwrap();
    (agent, Arc::new(executor))
}

impl Shop {
    fn with<T>(&self, id: u64, change: impl FnOnce(&mut Payment) -> T) -> T {
        change(self.payments.lock().unwrap().entry(id).or_default())
    }

    fn paid(&self) -> u64 {
        let payments = self.payments.lock().unwrap();
        payments
            .values()
            .map(|payment| u64::from(!payment.results.is_empty()))
            .sum()
    }

    fn inject(&self, fault: Fault, worker: &Worker, id: u64) {
        let _only_fault = worker.fault.lock().unwrap();
        let agent = Arc::clone(&worker.process.lock().unwrap().0);
        if fault == Fault::Kill {
            agent.process.signal(Signal::KILL);
            *worker.process.lock().unwrap() = start_worker(worker.library, &self.store);
            return;
        }
        agent.process.signal(Signal::STOP);
        self.queue.lock().unwrap().push_front(id);
        if let Fault::Pause(ms) = fault {
            sleep(Duration::from_millis(ms as u64));
        } else {
            wait_up_to(6 * TIMEOUT, "a successor has paid", || {
                self.with(id, |payment| !payment.results.is_empty())
            });
        }
        agent.process.signal(Signal::CONT);
    }

    /// Returns the payment's result, or `None` if it needs another delivery.
    fn deliver(&self, id: u64, rng: &mut Rng, database: &mut Session) -> Option<Value> {
        // Each library must finish one payment alone. These ids have no fault of their own.
        let reserved = OWN_PAYMENTS.iter().position(|own| *own == id);
        let worker = &self.workers[reserved.unwrap_or_else(|| rng.index(self.workers.len()))];
        drop(worker.fault.try_lock().ok()?);
        let executor = Arc::clone(&worker.process.lock().unwrap().1);
        let mut call = executor.operate(&id.to_string());
        let began = next(&mut call)?;
        if began["event"] != "began" {
            return (began["event"] == "replayed").then(|| began["value"].clone());
        }
        let fence: u64 = began["fence"].as_str().unwrap().parse().unwrap();
        self.with(id, |payment| payment.attempts.push((fence, worker.library)));
        // Each step has three points: before it, before its effect, and after its effect.
        let fault = match id % quick_or_long(10, 25) {
            1 => Some((Fault::Kill, rng.index(9))),
            4 => Some((Fault::Pause(rng.index(2 * HOLD_MS)), rng.index(9))),
            7 if id % 20 == 7 => Some((Fault::PauseUntilPaid, 4)),
            _ => None,
        };
        let pass = |point| {
            // Another payment's fault can end this attempt early. The next attempt then has this fault.
            if let Some((fault, _)) = fault.filter(|(_, at)| *at == point)
                && !self.with(id, |payment| std::mem::replace(&mut payment.has_had_fault, true))
            {
                self.inject(fault, worker, id);
            }
        };
        call.send(json!({"do": "derive", "name": "bank"}));
        let bank_key = next(&mut call).filter(|event| event["event"] == "derived")?["value"].clone();
        let mut values = Vec::new();
        for (index, (name, flag)) in STEPS.into_iter().enumerate() {
            pass(3 * index);
            call.step(name, flag);
            values.push(loop {
                let event = next(&mut call)?;
                match event["event"].as_str().unwrap() {
                    "resolving" => self.resolve(&mut call, name, id, fence, database),
                    "began" => {
                        pass(3 * index + 1);
                        let detail = bank_key
                            .as_str()
                            .filter(|_| name == "authorize")
                            .unwrap_or_default();
                        let row = write(database, id, name, fence, detail);
                        pass(3 * index + 2);
                        if row.is_empty() {
                            self.refused_writes.fetch_add(1, Relaxed);
                            call.tell("no_effect");
                        } else {
                            // The bank deduplicates by the derived key.
                            call.returns(if detail.is_empty() { &row } else { detail });
                        }
                    }
                    "stepped" => break event["value"].clone(),
                    _ => {
                        call.tell("rethrow");
                        return None;
                    }
                }
            });
        }
        let end = next(call.returns(values))?;
        (end["event"] == "executed" && end["stored"] == true).then(|| end["value"].clone())
    }

    fn resolve(&self, call: &mut Call, step: &str, id: u64, fence: u64, database: &mut Session) {
        // A mail server checks no token, so the old worker may still send. A lost receipt is better than a second one.
        if step == "receipt" {
            self.with(id, |payment| payment.is_receipt_assumed = true);
            call.returns("assumed");
            return;
        }
        // The raised token stops the old worker, so the answer of the ledger is final.
        write(database, id, "fence", fence, "");
        match database.row(&format!(
            "SELECT max(number) FROM effects WHERE payment = {id} AND step = 'ledger'"
        )) {
            row if row.is_empty() => call.tell("run_again"),
            row => call.returns(row),
        };
    }
}

/// The next event. No fault of this test may cause a permanent error.
fn next(call: &mut Call) -> Option<Value> {
    let event = call.try_next(PATIENCE)?;
    let is_permanent = ["invalid", "conflict", "unstorable", "undecodable"]
        .iter()
        .any(|kind| event["kind"] == *kind);
    assert!(!is_permanent && event["event"] != "conflict", "{event}");
    Some(event)
}

/// Returns the number of the new row, or nothing if the ledger refuses the token.
fn write(database: &mut Session, id: u64, step: &str, fence: u64, detail: &str) -> String {
    let accepted = match step {
        "ledger" | "fence" => {
            format!("UPDATE payments SET fence = {fence} WHERE id = {id} AND fence <= {fence} RETURNING id")
        }
        _ => format!("SELECT {id} AS id"),
    };
    database.row(&format!(
        "WITH accepted AS ({accepted}), \
         added AS (INSERT INTO effects (payment, step, fence, detail) SELECT id, '{step}', {fence}, '{detail}' FROM accepted RETURNING number) \
         SELECT max(number) FROM added"
    ))
}

#[test]
fn every_payment_ends_and_no_step_has_two_effects() {
    let (count, libraries) = (quick_or_long(50, 1000), Library::value_variants());
    assert_eq!(libraries.len(), OWN_PAYMENTS.len());
    let missing = libraries.iter().find_map(|library| library.missing());
    let postgres = match missing.map_or_else(|| Postgres::start(reserve_port()), Err) {
        Ok(postgres) => postgres,
        Err(reason) => return skip("payments", &reason),
    };
    let mut database = postgres.session();
    database.row(&format!(
        "CREATE TABLE payments AS SELECT generate_series(1, {count}) AS id, 0::bigint AS fence; \
         CREATE TABLE effects (number serial, payment int, step text, fence bigint, detail text); SELECT 1"
    ));
    let mut cluster = Cluster::three(&Timeouts::QUICK.add_to(options()));
    let store =
        json!({"kind": "cluster", "urls": cluster.addresses().map(|address| format!("redis://{address}"))});
    let worker = |library: &Library| Worker {
        library: *library,
        process: Mutex::new(start_worker(*library, &store)),
        fault: Mutex::default(),
    };
    let shop = Shop {
        workers: libraries.iter().map(worker).collect(),
        // The queue delivers each message twice.
        queue: Mutex::new((1..=count).flat_map(|id| [id, id]).collect()),
        store,
        payments: Mutex::default(),
        refused_writes: AtomicU64::new(0),
    };
    let (rng, is_over) = (Rng::new(cluster[0].dir.seed()), Arc::new(()));
    scope(|scope| {
        for index in 0..DRIVERS {
            let (shop, mut rng, mut database, running) = (
                &shop,
                rng.part(index),
                postgres.session(),
                Arc::downgrade(&is_over),
            );
            scope.spawn(move || {
                while running.strong_count() > 0 {
                    let id = shop.queue.lock().unwrap().pop_front();
                    match id.map(|id| (id, shop.deliver(id, &mut rng, &mut database))) {
                        Some((id, Some(result))) => {
                            _ = shop.with(id, |payment| payment.results.insert(result.to_string()))
                        }
                        failed => {
                            sleep(Duration::from_millis(100));
                            // A retry waits behind a few other messages.
                            let mut queue = shop.queue.lock().unwrap();
                            let position = queue.len().min(20);
                            failed.into_iter().for_each(|(id, _)| queue.insert(position, id));
                        }
                    }
                }
            });
        }
        // The drivers stop when this value is dropped, also after a panic.
        let _running = is_over;
        for goal in (25..=count).step_by(25) {
            wait_up_to(9 * TIMEOUT, &format!("{goal} payments have ended"), || {
                shop.paid() >= goal
            });
            if goal % 50 == 25 {
                let primary = cluster.wait_until_whole();
                cluster[primary].kill();
                cluster.successor_of(primary);
                cluster[primary].start();
            }
        }
    });

    let payments = shop.payments.lock().unwrap();
    for (id, payment) in payments.iter() {
        let effects = database.row(&format!(
            "SELECT count(DISTINCT detail) FILTER (WHERE step = 'authorize'), count(*) FILTER (WHERE step = 'ledger'), \
             count(*) FILTER (WHERE step = 'receipt') FROM effects WHERE payment = {id}"
        ));
        assert!(
            effects == "1|1|1" || (effects == "1|1|0" && payment.is_receipt_assumed),
            "payment {id}: {effects}"
        );
        assert_eq!(payment.results.len(), 1, "payment {id}: {:?}", payment.results);
        let tokens = BTreeSet::from_iter(payment.attempts.iter().map(|(fence, _)| fence));
        assert_eq!(
            tokens.len(),
            payment.attempts.len(),
            "payment {id} has a token twice"
        );
    }
    let overtaken = "SELECT count(*) FROM effects early JOIN effects late USING (payment) WHERE early.number < late.number \
                     AND early.fence > late.fence AND early.step IN ('ledger', 'fence') AND late.step IN ('ledger', 'fence')";
    assert_eq!(database.row(overtaken), "0");
    let is_mixed = |payment: &&Payment| {
        payment
            .attempts
            .iter()
            .any(|(_, by)| by.language() != payment.attempts[0].1.language())
    };
    let (mixed, refused) = (
        payments.values().filter(is_mixed).count(),
        shop.refused_writes.load(Relaxed),
    );
    let attempts: usize = payments.values().map(|payment| payment.attempts.len()).sum();
    println!(
        "{count} payments took {attempts} attempts; {mixed} changed their language; the ledger refused {refused} writes"
    );
    assert!(mixed > 0 && refused > 0, "the faults had no effect");
}
