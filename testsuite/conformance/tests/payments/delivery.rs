//! The work and the resolvers of a payment. An agent has no logic, so the test acts for it: it makes one call for
//! each effect, and writes the effect when the agent reports that the work has begun.

use std::sync::atomic::Ordering::SeqCst;
use std::thread::sleep;
use std::time::Duration;

use idem_conformance::agent::{Call, Executor};
use idem_harness::rng::Rng;
use idem_harness::wait::{TIMEOUT, wait_up_to};
use serde_json::{Value, json};

use crate::books::Books;
use crate::shop::{Fault, Point, Shop};
use crate::workers::{EFFECTS, Effect, Worker};

/// A consumer gives up a silent worker after this time.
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
            // A redelivery takes three calls, and the agents share the machine with the servers.
            if rng.chance(33)
                && let Some(id) = shop.any_lasting_payment(&mut rng)
            {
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

/// A delivery stays with one process, so it ends when that process dies.
fn deliver(shop: &Shop, id: usize, rng: &mut Rng, books: &mut Books) -> Result<(), Unpaid> {
    let worker = &shop.workers[rng.index(shop.workers.len())];
    let is_expiring = shop.with(id, |payment| payment.is_expiring);
    let executors = worker.executors(is_expiring).ok_or(Unpaid::Retry)?;
    let mut delivery = Delivery {
        shop,
        worker,
        books,
        id,
    };
    let mut values = Vec::new();
    for (effect, once) in EFFECTS.into_iter().zip(executors.iter()) {
        values.push(delivery.run(effect, once)?);
    }
    shop.with(id, |payment| {
        payment.results.insert(Value::from(values).to_string())
    });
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

struct Delivery<'a> {
    shop: &'a Shop,
    worker: &'a Worker,
    books: &'a mut Books,
    id: usize,
}

impl Delivery<'_> {
    /// Returns the stored value of the effect.
    fn run(&mut self, effect: Effect, once: &Executor) -> Result<Value, Unpaid> {
        self.pass(Point::BeforeCall(effect))?;
        let created_at_ms = self.shop.with(self.id, |payment| payment.created_at_ms);
        let fingerprint = format!("order-{}", self.id);
        let mut call = once.run_with(
            &self.id.to_string(),
            json!({"operation": true, "fingerprint": fingerprint, "created_at_ms": created_at_ms}),
        );
        let result = self.follow(effect, &mut call);
        if result.is_err() {
            // Work that still runs would renew its hold, and keep the effect from a successor.
            call.tell("fail");
        }
        result
    }

    /// Acts for the work and the resolver until the call ends.
    fn follow(&mut self, effect: Effect, call: &mut Call) -> Result<Value, Unpaid> {
        loop {
            let event = next(call)?;
            match event["event"].as_str().unwrap() {
                "began" => self.work(effect, event["fence"].as_str().unwrap().parse().unwrap(), call)?,
                "resolving" => self.resolve(effect, event["forgotten"] == true, call),
                "replayed" => return Ok(event["value"].clone()),
                "executed" if event["stored"] == true => return Ok(event["value"].clone()),
                _ => return Err(Unpaid::Retry),
            }
        }
    }

    fn work(&mut self, effect: Effect, fence: u64, call: &mut Call) -> Result<(), Unpaid> {
        let attempt = (effect, fence, self.worker.library);
        self.shop.with(self.id, |payment| payment.attempts.push(attempt));
        call.send(json!({"do": "derive", "name": "bank"}));
        let derived = next(call)?;
        let bank_key = derived["value"].as_str().ok_or(Unpaid::Retry)?;
        self.pass(Point::BeforeEffect(effect))?;
        let value = match effect {
            Effect::Authorize => {
                self.books.authorize(self.id, bank_key);
                Some(json!(bank_key))
            }
            Effect::Ledger => self.books.post_entry(self.id, fence).map(Value::from),
            Effect::Receipt => {
                self.books.send_receipt(self.id);
                Some(json!("sent"))
            }
        };
        self.pass(Point::AfterEffect(effect))?;
        match value {
            Some(value) => call.returns(value),
            None => {
                self.shop.with(self.id, |payment| payment.is_entry_refused = true);
                call.tell("no_effect")
            }
        };
        Ok(())
    }

    fn resolve(&mut self, effect: Effect, is_forgotten: bool, call: &mut Call) {
        let fault = self.shop.with(self.id, |payment| {
            payment.doubts.extend(is_forgotten.then_some(self.worker.library));
            payment
                .fault
                .filter(|_| payment.has_had_fault)
                .map(|(fault, _)| fault)
        });
        if fault == Some(Fault::FailAndRetry) && self.shop.is_provider_down.load(SeqCst) {
            self.shop.with(self.id, |payment| payment.has_met_outage = true);
            call.tell("unknown");
        } else if effect == Effect::Ledger {
            match self.books.find_entry(self.id) {
                Some(entry) => call.returns(entry),
                None => call.tell("run_again"),
            };
        } else {
            // A mail server checks no token, so the old worker may still send. A lost receipt is better than a second one.
            assert_eq!(effect, Effect::Receipt);
            self.shop
                .with(self.id, |payment| payment.is_receipt_assumed = true);
            call.returns("sent");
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
