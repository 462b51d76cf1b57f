//! The orders, and their client, which does nothing but retry.

use std::net::SocketAddr;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use idem_harness::http::{Connection, Message};
use serde_json::json;

/// Covers the restart of a JVM on a busy machine.
pub(super) const PATIENCE: Duration = Duration::from_secs(240);

/// A client pauses between its retries.
const PAUSE: Duration = Duration::from_millis(250);

/// The fault that an order meets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    None,
    Declined,
    /// Two 503s without a charge.
    BankUnavailable,
    BankLosesResponse,
    /// The bank charges, and responds only after the next attempt has asked.
    BankSlow,
    /// The bank charges, and replays a 500 from then on.
    BankStores500,
    InsertFails,
    DatabaseDisconnects,
    KilledBeforeCharge,
    KilledAfterCharge,
    /// The row commits after the kill, when the next attempt has already missed it.
    KilledDuringInsert,
    KilledBeforeComplete,
}

impl Fault {
    /// The faults that the bank injects.
    const OF_BANK: [Fault; 7] = [
        Fault::Declined,
        Fault::BankUnavailable,
        Fault::BankLosesResponse,
        Fault::BankSlow,
        Fault::BankStores500,
        Fault::KilledBeforeCharge,
        Fault::KilledAfterCharge,
    ];

    /// The fault that the bank injects for a card.
    pub(super) fn of(card: &str) -> Fault {
        let named = |fault: &Fault| card.starts_with(&format!("{fault:?}-"));
        Fault::OF_BANK.into_iter().find(named).unwrap_or(Fault::None)
    }
}

#[derive(Clone, Debug)]
pub(super) struct Order {
    pub(super) fault: Fault,
    /// Names the order, and is its `Idempotency-Key` too.
    pub(super) card: String,
    has_keys: bool,
}

impl Order {
    /// An order at the bank with idempotency keys.
    pub(super) fn new(fault: Fault, name: &str) -> Order {
        Order {
            fault,
            card: format!("{fault:?}-{name}"),
            has_keys: true,
        }
    }

    /// For each fault, one order at each bank.
    pub(super) fn at_both_banks(faults: &[Fault]) -> Vec<Order> {
        let pair = |fault: &Fault| {
            let legacy = Order {
                has_keys: false,
                ..Order::new(*fault, "legacy")
            };
            [Order::new(*fault, "modern"), legacy]
        };
        faults.iter().flat_map(pair).collect()
    }

    pub(super) fn send(&self, address: SocketAddr) -> std::io::Result<Message> {
        let bank = if self.has_keys { "modern" } else { "legacy" };
        let body = json!({"card": self.card, "cents": 4200, "bank": bank});
        let request = Message::post("/orders", &self.card, &body.to_string()).set("x-user", "ada");
        Connection::open(address)?.call(&request.set("content-type", "application/json"))
    }

    /// Retries after no response, a 5xx and `in-progress`, and returns any other response.
    pub(super) fn send_until_final(&self, address: &Mutex<SocketAddr>) -> Message {
        let began = Instant::now();
        loop {
            let address = *address.lock().unwrap();
            let response = self.send(address);
            assert!(began.elapsed() < PATIENCE, "{} is stuck: {response:?}", self.card);
            match response {
                Ok(response) if is_final(&response) => return response,
                _ => std::thread::sleep(PAUSE),
            }
        }
    }
}

/// `abandoned` counts as final, because it would need a resolver or an operator.
fn is_final(response: &Message) -> bool {
    response.is_replay() || response.status() < 500 && !response.body.contains("problem:in-progress")
}
