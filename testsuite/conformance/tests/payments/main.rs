//! Workers of all languages take payments of three effects from a queue that delivers again, while the server forgets
//! records in every known way. No effect may happen twice, and every payment must end.
//!
//! Every second payment has no `created_at`. This control group meets the same faults, and each loss must repeat one of
//! its effects. A loss that repeats none has proved nothing.

#![allow(clippy::unwrap_used, reason = "test helpers may panic")]

mod books;
mod delivery;
mod shop;
mod workers;

use std::collections::BTreeSet;
use std::sync::atomic::Ordering::SeqCst;
use std::thread::scope;
use std::time::Instant;

use clap::ValueEnum;
use idem_conformance::agent::now_ms;
use idem_conformance::library::Library;
use idem_conformance::proxy::Proxy;
use idem_harness::cluster::Cluster;
use idem_harness::env::quick_or_long;
use idem_harness::nodes::{Node, options, reserve_port};
use idem_harness::process::postgres::Postgres;
use idem_harness::rng::Rng;
use idem_harness::wait::wait_until;
use idem_harness::walctl;
use serde_json::json;

use books::Books;
use delivery::consume;
use shop::{Fault, Payment, Point, Shop};
use workers::{EFFECTS, Effect, HOLD_MS, SHORT_RETENTION_MS, Worker};

/// The calls that run at once.
const CONSUMERS: u64 = 14;

#[test]
fn no_effect_happens_twice_and_every_payment_ends() {
    let libraries = Library::value_variants();
    let missing = libraries.iter().find_map(|library| library.missing());
    let postgres = missing
        .map_or_else(|| Postgres::start(reserve_port()), Err)
        .unwrap();
    let mut books = Books(postgres.session());
    books.create_tables();
    let mut cluster = Cluster::three(&options().busy());
    let urls = cluster.addresses().map(|address| format!("redis://{address}"));
    let store = json!({"kind": "cluster", "urls": urls});
    let shop = &Shop::new(Vec::from_iter(
        libraries.iter().map(|library| Worker::start(*library, &store)),
    ));
    let rng = Rng::new(cluster[0].dir.seed());
    scope(|scope| {
        let _running = shop.progress.stop_on_drop();
        for index in 0..CONSUMERS {
            let (rng, books) = (rng.part(index), Books(postgres.session()));
            scope.spawn(move || consume(shop, rng, books));
        }
        let mut trial = Trial {
            shop,
            books,
            rng: rng.part(CONSUMERS),
            started: Instant::now(),
        };
        trial.crash_workers_and_primaries(&mut cluster);
        trial.let_retentions_pass();
        // The proxy is the workers' host name, which moves to the promoted replica.
        let host_name = Proxy::default();
        let restored = trial.restore_a_stale_backup(&cluster, &host_name);
        let promoted = trial.promote_a_lagging_replica(&restored, &host_name);
        trial.lose("FLUSHALL", || (), || assert_eq!(promoted.ask("FLUSHALL"), "OK"));
        trial.check_all_payments();
    });
}

struct Trial<'a> {
    shop: &'a Shop,
    books: Books,
    rng: Rng,
    started: Instant,
}

impl Trial<'_> {
    /// Nothing is lost here, so no payment may be in doubt, and the control group is safe too.
    fn crash_workers_and_primaries(&mut self, cluster: &mut Cluster) {
        let mut ids = Vec::new();
        for _ in 0..quick_or_long(1, 2) {
            let batch = Vec::from_iter((0..quick_or_long(26, 50)).map(|number| {
                let fault = match number {
                    1 | 8 | 15 | 22 => Some((Fault::Kill, self.any_point())),
                    4 | 11 | 18 => Some((Fault::Pause(self.rng.below(2 * HOLD_MS)), self.any_point())),
                    6 => Some((Fault::PauseUntilPaid, Point::BeforeEffect(Effect::Ledger))),
                    _ => None,
                };
                self.create(false, fault)
            }));
            // The queue delivers each message twice.
            batch.iter().for_each(|id| self.shop.publish(*id));
            self.shop
                .wait_for(&batch[..12], "has begun", |payment| !payment.attempts.is_empty());
            let primary = cluster.wait_until_whole();
            cluster[primary].kill();
            cluster.successor_of(primary);
            cluster[primary].start();
            self.shop.wait_until_paid(&batch);
            ids.extend(batch);
        }
        cluster.wait_until_whole();
        let changed_language = |payment: &Payment| {
            BTreeSet::from_iter(payment.attempts.iter().map(|(.., library)| library.language())).len() > 1
        };
        assert!(self.count(&ids, changed_language) > 0);
        assert!(self.count(&ids, |payment| payment.is_entry_refused) > 0);
        assert_eq!(self.report("crashes", &ids), (0, 0));
    }

    /// The retention passes for finished payments, and for payments whose last call has failed after its effect.
    fn let_retentions_pass(&mut self) {
        self.shop.is_provider_down.store(true, SeqCst);
        let [finished, retried, dropped] =
            [None, Some(Fault::FailAndRetry), Some(Fault::FailAndDrop)].map(|fault| {
                let fault = fault.map(|fault| (fault, Point::AfterEffect(Effect::Receipt)));
                Vec::from_iter((0..quick_or_long(4, 20)).map(|_| self.create(true, fault)))
            });
        self.shop.wait_until_paid(&finished);
        let failed = [&retried[..], &dropped].concat();
        // On a busy machine, a payment can be in doubt before it reaches its fault. It then ends through its resolvers.
        self.shop.wait_for(&failed, "has failed", |payment| {
            payment.has_had_fault || !payment.results.is_empty()
        });
        wait_ms("the retention has passed", SHORT_RETENTION_MS + 100);
        let has_ended_early = |payment: &Payment| payment.has_had_fault && !payment.results.is_empty();
        assert_eq!(self.count(&failed, has_ended_early), 0);
        assert!(self.count(&retried, |payment| payment.has_met_outage) > 0);

        self.shop.is_provider_down.store(false, SeqCst);
        let is_unpaid = |id: &&usize| self.shop.with(**id, |payment| payment.results.is_empty());
        for id in finished.iter().chain(dropped.iter().filter(is_unpaid)) {
            self.shop.publish(*id);
        }
        self.shop.wait_until_paid(&[&finished[..], &failed].concat());
        for (fault, ids) in [
            ("the retention of a result", finished),
            ("a retention with retries", retried),
            ("a retention without retries", dropped),
        ] {
            let (doubts, duplicates) = self.report(fault, &ids);
            assert!(doubts > 0 && duplicates > 0);
        }
        // The record of a failed call does not expire, so not even the control group sends a second receipt.
        assert!(failed.iter().all(|id| self.books.effects(*id).receipts <= 1));
    }

    /// The whole cluster is lost, and a single server replaces it.
    fn restore_a_stale_backup(&mut self, cluster: &Cluster, host_name: &Proxy) -> Node {
        let (shop, mut restored) = (self.shop, Node::new("restored", options().busy()));
        let backup = restored.dir.path().join("backup");
        let back_up = || {
            let primary = &cluster[cluster.primary()];
            let lsn = primary.info("wal_lsn");
            let arguments = ["--until-lsn", &lsn, "--into", backup.to_str().unwrap()];
            let output = walctl::run("fetch", primary.address.to_string(), &arguments);
            assert_eq!(output.code, 0, "{output:?}");
        };
        self.lose("a restore", back_up, || {
            cluster.kill_together(0..3);
            let arguments = ["--into", restored.data.to_str().unwrap(), "--yes"];
            let output = walctl::run("restore", &backup, &arguments);
            assert_eq!(output.code, 0, "{output:?}");
            restored.start();
            // A restore makes a new deployment, which the old executors would refuse.
            let url = format!("redis://{}", host_name.listen(restored.address));
            let store = json!({"kind": "server", "urls": [url], "deployment": restored.ask("DEPLOYMENT")});
            shop.workers.iter().for_each(|worker| worker.move_to(&store));
        });
        restored
    }

    fn promote_a_lagging_replica(&mut self, primary: &Node, host_name: &Proxy) -> Node {
        let (replica, (_reservation, nowhere)) =
            (Node::replica(primary.address, options().busy()), reserve_port());
        let cut_link = || {
            replica.catch_up(primary);
            assert_eq!(primary.ask("CONFIG SET sync-replicas 0"), "OK");
            replica.follow(nowhere);
        };
        self.lose("a promotion", cut_link, || {
            primary.kill();
            replica.promote_to_single();
            host_name.point_to(replica.address);
        });
        replica
    }

    /// Runs payments before and after `fall_behind`. Then `forget` loses records, and the queue delivers all payments again.
    ///
    /// Some workers are in the middle of an effect during both events, and redeliveries never stop.
    fn lose(&mut self, fault: &str, fall_behind: impl FnOnce(), forget: impl FnOnce()) {
        self.shop.is_provider_down.store(true, SeqCst);
        let mut ids = self.run_with_slow_payments(Point::BeforeEffect(Effect::Ledger));
        fall_behind();
        ids.extend(self.run_with_slow_payments(Point::AfterEffect(Effect::Ledger)));
        // A delayed BEGIN makes an operation seem younger, so the promise excludes those created just before a loss.
        wait_ms("the newest payment is one hold old", HOLD_MS);
        let doubts = self.count(&ids, |payment| !payment.doubts.is_empty());
        assert_eq!(
            doubts, 0,
            "payments after the last horizon were in doubt before {fault}"
        );

        forget();
        self.shop.is_provider_down.store(false, SeqCst);
        let all = self.all_ids();
        all.iter().rev().for_each(|id| self.shop.publish(*id));
        self.shop.wait_until_paid(&all);
        let (doubts, duplicates) = self.report(fault, &ids);
        assert!(doubts > 0 && duplicates > 0);
    }

    /// Creates payments, and waits until they have ended. One of each group waits for its provider at `point` instead.
    fn run_with_slow_payments(&mut self, point: Point) -> Vec<usize> {
        let ids = Vec::from_iter(
            (0..quick_or_long(8, 80))
                .map(|number| self.create(false, (number < 2).then_some((Fault::WaitForProvider, point)))),
        );
        self.shop
            .wait_for(&ids[..2], "waits for its provider", |payment| {
                payment.has_had_fault
            });
        self.shop.wait_until_paid(&ids[2..]);
        ids
    }

    fn check_all_payments(&mut self) {
        let payments = self.shop.payments.lock().unwrap().clone();
        for (id, payment) in payments
            .iter()
            .enumerate()
            .filter(|(_, payment)| is_dated(payment))
        {
            let effects = self.books.effects(id);
            let has_receipt = effects.receipts == 1 || (effects.receipts == 0 && payment.is_receipt_assumed);
            let tokens =
                BTreeSet::from_iter(payment.attempts.iter().map(|(effect, fence, _)| (effect, fence)));
            assert!(
                (effects.authorizations, effects.entries, has_receipt) == (1, 1, true)
                    && payment.results.len() == 1
                    && tokens.len() == payment.attempts.len(),
                "payment {id}: {effects:?}, {payment:?}"
            );
        }
        for library in Library::value_variants() {
            let has_resolved = payments.iter().any(|payment| payment.doubts.contains(library));
            assert!(has_resolved, "{library:?} has resolved no forgotten effect");
        }
    }

    /// Asserts that no payment with `created_at` has a duplicate. Returns how many payments were in doubt, and how many of
    /// the control group have a duplicate.
    fn report(&mut self, fault: &str, ids: &[usize]) -> (usize, usize) {
        let mut duplicates = 0;
        for id in ids {
            let (payment, effects) = (
                self.shop.with(*id, |payment| payment.clone()),
                self.books.effects(*id),
            );
            assert!(
                !(is_dated(&payment) && effects.has_duplicate()),
                "payment {id} after {fault}: {effects:?}, {payment:?}"
            );
            duplicates += usize::from(effects.has_duplicate());
        }
        let doubts = self.count(ids, |payment| !payment.doubts.is_empty());
        println!(
            "{:.0?}, {fault}: {doubts} of {} payments were in doubt; {duplicates} without created_at have a duplicate",
            self.started.elapsed(),
            ids.len()
        );
        (doubts, duplicates)
    }

    /// Creates a payment, and publishes it.
    fn create(&mut self, is_expiring: bool, fault: Option<(Fault, Point)>) -> usize {
        let id = self.all_ids().len();
        self.books.add_payment(id);
        self.shop.payments.lock().unwrap().push(Payment {
            created_at_ms: id.is_multiple_of(2).then(now_ms),
            is_expiring,
            fault,
            ..Payment::default()
        });
        self.shop.publish(id);
        id
    }

    fn all_ids(&self) -> Vec<usize> {
        Vec::from_iter(0..self.shop.payments.lock().unwrap().len())
    }

    fn count(&self, ids: &[usize], condition: impl Fn(&Payment) -> bool) -> usize {
        let payments = self.shop.payments.lock().unwrap();
        ids.iter().filter(|id| condition(&payments[**id])).count()
    }

    fn any_point(&mut self) -> Point {
        let effect = self.rng.pick(&EFFECTS);
        self.rng.pick(&[
            Point::BeforeCall(effect),
            Point::BeforeEffect(effect),
            Point::AfterEffect(effect),
        ])
    }
}

fn is_dated(payment: &Payment) -> bool {
    payment.created_at_ms.is_some()
}

/// For a condition that is itself a time.
fn wait_ms(description: &str, ms: u64) {
    let end_ms = now_ms() + ms;
    wait_until(description, || now_ms() > end_ms);
}
