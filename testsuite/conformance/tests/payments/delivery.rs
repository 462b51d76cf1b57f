//! The work and the resolvers of a payment. An agent has no logic, so the test acts for it: it writes a step's effect when
//! the agent reports that the step's work has begun.

use std::sync::atomic::Ordering::SeqCst;
use std::thread::sleep;
use std::time::Duration;

use idem_conformance::agent::Call;
use idem_harness::rng::Rng;
use idem_harness::wait::{TIMEOUT, wait_up_to};
use serde_json::{Value, json};

use crate::books::Books;
use crate::shop::{Fault, Point, Shop};
use crate::workers::Worker;

/// Each step is decided in another way: it is repeatable, has its own resolver, or uses the operation's step resolver.
pub(crate) const STEPS: [&str; 3] = ["authorize", "ledger", "receipt"];
/// A consumer gives up a silent worker, whose work then hangs.
const PATIENCE: Duration = Duration::from_secs(8);
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Why a delivery has no result.
enum Unpaid {
    Retry,
    Dropped,
}

/// Passes messages to random workers until the test ends. While the queue is empty, old payments arrive again.
pub(crate) fn consume(shop: &Shop, mut rng: Rng, mut books: Books) {
    while shop.progress.is_running() {
        let Some(id) = shop.receive() else {
            sleep(RETRY_PAUSE);
            if let Some(id) = shop.any_lasting_payment(&mut rng) {
                _ = deliver(shop, id, &mut rng, &mut books);
            }
            continue;
        };
        match deliver(shop, id, &mut rng, &mut books) {
            Ok(()) | Err(Unpaid::Dropped) => shop.acknowledge(id),
            Err(Unpaid::Retry) => {
                sleep(RETRY_PAUSE);
                shop.retry(id);
            }
        }
    }
}

fn deliver(shop: &Shop, id: usize, rng: &mut Rng, books: &mut Books) -> Result<(), Unpaid> {
    let worker = &shop.workers[rng.index(shop.workers.len())];
    let (created_at_ms, is_expiring) = shop.with(id, |payment| (payment.created_at_ms, payment.is_expiring));
    let mut call = worker.executor(is_expiring).ok_or(Unpaid::Retry)?.run_with(
        &id.to_string(),
        json!({"operation": true, "step_resolver": true, "created_at_ms": created_at_ms}),
    );
    let mut event = next(&mut call)?;
    if event["event"] == "began" {
        let fence = event["fence"].as_str().unwrap().parse().unwrap();
        shop.with(id, |payment| payment.attempts.push((fence, worker.library)));
        let mut attempt = Attempt {
            shop,
            worker,
            books,
            call,
            id,
            fence,
        };
        event = attempt.work()?;
    }
    if event["event"] != "replayed" && event["stored"] != true {
        return Err(Unpaid::Retry);
    }
    shop.with(id, |payment| payment.results.insert(event["value"].to_string()));
    Ok(())
}

/// The next event. No fault of this test may cause a permanent error.
fn next(call: &mut Call) -> Result<Value, Unpaid> {
    let event = call.try_next(PATIENCE).ok_or(Unpaid::Retry)?;
    let is_permanent = ["invalid", "conflict", "unstorable", "undecodable"]
        .iter()
        .any(|kind| event["kind"] == *kind);
    assert!(!is_permanent && event["event"] != "conflict", "{event}");
    Ok(event)
}

struct Attempt<'a> {
    shop: &'a Shop,
    worker: &'a Worker,
    books: &'a mut Books,
    call: Call,
    id: usize,
    fence: u64,
}

impl Attempt<'_> {
    /// Returns the last event of the call.
    fn work(&mut self) -> Result<Value, Unpaid> {
        self.call.send(json!({"do": "derive", "name": "bank"}));
        let derived = next(&mut self.call)?;
        let bank_key = derived["value"].as_str().ok_or(Unpaid::Retry)?;
        match Result::<Vec<_>, _>::from_iter(STEPS.into_iter().map(|name| self.step(name, bank_key))) {
            Ok(values) => next(self.call.returns(values)),
            Err(unpaid) => {
                // The first instruction may only end the work of a step.
                self.call.tell("fail").tell("fail");
                Err(unpaid)
            }
        }
    }

    fn step(&mut self, name: &'static str, bank_key: &str) -> Result<Value, Unpaid> {
        self.pass(Point::BeforeStep(name))?;
        let options = json!({"repeatable": name == "authorize", "resolver": name == "ledger"});
        self.call.step_with(name, options);
        loop {
            let event = next(&mut self.call)?;
            match event["event"].as_str().unwrap() {
                "began" => self.cause_effect(name, bank_key)?,
                "resolving" => self.resolve(name, event["forgotten"] == true),
                "stepped" => return Ok(event["value"].clone()),
                _ => return Err(Unpaid::Retry),
            }
        }
    }

    fn cause_effect(&mut self, name: &'static str, bank_key: &str) -> Result<(), Unpaid> {
        self.pass(Point::BeforeEffect(name))?;
        let value = match name {
            "authorize" => {
                self.books.authorize(self.id, bank_key);
                Some(json!(bank_key))
            }
            "ledger" => self.books.post_entry(self.id, self.fence).map(Value::from),
            _ => {
                self.books.send_receipt(self.id);
                Some(json!("sent"))
            }
        };
        self.pass(Point::AfterEffect(name))?;
        match value {
            Some(value) => self.call.returns(value),
            None => {
                self.shop.with(self.id, |payment| payment.is_entry_refused = true);
                self.call.tell("no_effect")
            }
        };
        Ok(())
    }

    fn resolve(&mut self, name: &str, is_forgotten: bool) {
        let fault = self.shop.with(self.id, |payment| {
            payment.doubts.extend(is_forgotten.then_some(self.worker.library));
            payment
                .fault
                .filter(|_| payment.has_had_fault)
                .map(|(fault, _)| fault)
        });
        if fault == Some(Fault::FailAndRetry) && self.shop.is_provider_down.load(SeqCst) {
            self.call.tell("unknown");
        } else if name == "ledger" {
            match self.books.find_entry(self.id, self.fence) {
                Some(entry) => self.call.returns(entry),
                None => self.call.tell("run_again"),
            };
        } else {
            // A mail server checks no token, so the old worker may still send. A lost receipt is better than a second one.
            assert_eq!(name, "receipt");
            self.shop
                .with(self.id, |payment| payment.is_receipt_assumed = true);
            self.call.returns("sent");
        }
    }

    /// Injects the payment's fault. Another payment's fault can end an attempt early, and the next attempt then gets this one.
    fn pass(&self, point: Point) -> Result<(), Unpaid> {
        let (shop, id) = (self.shop, self.id);
        let fault = shop.with(id, |payment| {
            let (fault, _) = payment
                .fault
                .filter(|(_, at)| *at == point && !payment.has_had_fault)?;
            payment.has_had_fault = true;
            Some(fault)
        });
        match fault {
            None => {}
            Some(Fault::Kill) => self.worker.kill_and_start(),
            Some(Fault::Pause(ms)) => self.worker.pause_during(|| sleep(Duration::from_millis(ms))),
            Some(Fault::PauseUntilPaid) => self.worker.pause_during(|| {
                shop.publish(id);
                shop.wait_for(&[id], "has a successor's result", |payment| {
                    !payment.results.is_empty()
                });
            }),
            Some(Fault::WaitForProvider) => wait_up_to(6 * TIMEOUT, "the provider answers", || {
                !shop.is_provider_down.load(SeqCst) || !shop.progress.is_running()
            }),
            Some(Fault::FailAndRetry) => return Err(Unpaid::Retry),
            Some(Fault::FailAndDrop) => return Err(Unpaid::Dropped),
        }
        Ok(())
    }
}
