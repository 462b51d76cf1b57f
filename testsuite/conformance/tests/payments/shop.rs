//! The payments, and the queue that delivers them until a worker acknowledges them.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Mutex;
use std::sync::atomic::AtomicBool;

use idem_conformance::library::Library;
use idem_harness::progress::Progress;
use idem_harness::rng::Rng;
use idem_harness::wait::{TIMEOUT, wait_up_to};

use crate::workers::{Effect, Worker};

/// What happens to the first attempt that reaches a [`Point`].
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Fault {
    Kill,
    /// The worker stops for this many milliseconds.
    Pause(u64),
    /// The worker continues after a successor has finished the payment.
    PauseUntilPaid,
    /// The provider is slow. The work continues when the outage has ended.
    WaitForProvider,
    /// The work fails, and the queue retries. The resolver has no answer until the outage has ended.
    FailAndRetry,
    /// The work fails, and the queue drops the message.
    FailAndDrop,
}

/// A place in the delivery of a payment.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Point {
    BeforeCall(Effect),
    BeforeEffect(Effect),
    AfterEffect(Effect),
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Payment {
    /// `None` in the control group.
    pub(crate) created_at_ms: Option<u64>,
    /// Whether the payment has the short retention.
    pub(crate) is_expiring: bool,
    pub(crate) fault: Option<(Fault, Point)>,
    pub(crate) has_had_fault: bool,
    /// The payment's messages that are in the queue or with a worker.
    pub(crate) unacknowledged: usize,
    /// The effect, the token and the library of each attempt.
    pub(crate) attempts: Vec<(Effect, u64, Library)>,
    /// The library of each resolver that was asked about a forgotten effect.
    pub(crate) doubts: Vec<Library>,
    pub(crate) results: BTreeSet<String>,
    /// Whether a resolver had no answer during an outage.
    pub(crate) has_met_outage: bool,
    pub(crate) is_receipt_assumed: bool,
    pub(crate) is_entry_refused: bool,
}

pub(crate) struct Shop {
    pub(crate) workers: Vec<Worker>,
    /// The index is the payment's id.
    pub(crate) payments: Mutex<Vec<Payment>>,
    pub(crate) is_provider_down: AtomicBool,
    /// Stops the consumers at the end of the test.
    pub(crate) progress: Progress,
    queue: Mutex<VecDeque<usize>>,
}

impl Shop {
    pub(crate) fn new(workers: Vec<Worker>) -> Shop {
        Shop {
            workers,
            payments: Mutex::default(),
            is_provider_down: AtomicBool::new(false),
            progress: Progress::default(),
            queue: Mutex::default(),
        }
    }

    pub(crate) fn with<T>(&self, id: usize, change: impl FnOnce(&mut Payment) -> T) -> T {
        change(&mut self.payments.lock().unwrap()[id])
    }

    pub(crate) fn publish(&self, id: usize) {
        self.with(id, |payment| payment.unacknowledged += 1);
        self.queue.lock().unwrap().push_back(id);
    }

    pub(crate) fn receive(&self) -> Option<usize> {
        self.queue.lock().unwrap().pop_front()
    }

    pub(crate) fn acknowledge(&self, id: usize) {
        self.with(id, |payment| payment.unacknowledged -= 1);
    }

    /// A retry waits behind a few other messages.
    pub(crate) fn retry(&self, id: usize) {
        let mut queue = self.queue.lock().unwrap();
        let position = queue.len().min(20);
        queue.insert(position, id);
    }

    /// A random payment for a needless redelivery. The test itself decides when an expiring payment arrives again.
    pub(crate) fn any_lasting_payment(&self, rng: &mut Rng) -> Option<usize> {
        let payments = self.payments.lock().unwrap();
        let id = (!payments.is_empty()).then(|| rng.index(payments.len()))?;
        (!payments[id].is_expiring).then_some(id)
    }

    #[track_caller]
    pub(crate) fn wait_for(&self, ids: &[usize], description: &str, condition: impl Fn(&Payment) -> bool) {
        for id in ids {
            wait_up_to(6 * TIMEOUT, &format!("payment {id} {description}"), || {
                self.with(*id, |payment| condition(payment))
            });
        }
    }

    #[track_caller]
    pub(crate) fn wait_until_paid(&self, ids: &[usize]) {
        self.wait_for(ids, "has ended", |payment| {
            payment.unacknowledged == 0 && !payment.results.is_empty()
        });
    }
}
