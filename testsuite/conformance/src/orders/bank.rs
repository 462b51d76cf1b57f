//! Two payment providers at one address. The order's `card` names the fault that its charge meets.
//!
//! A request with an `Idempotency-Key` is treated as Stripe treats it. The bank replays its first response, even a 500, refuses a
//! concurrent or a changed request, and can forget its keys. A request without a key always charges.

use std::collections::{HashMap, HashSet};
use std::net::{SocketAddr, TcpListener};
use std::sync::{Arc, Condvar, Mutex, MutexGuard};

use idem_harness::http::{Connection, Message};
use serde_json::{Value, json};

use super::order::Fault;

#[derive(Default)]
pub(super) struct Books {
    /// The bodies of the requests that have charged.
    charges: Vec<Value>,
    keys: HashMap<String, Seen>,
    /// The number of requests for a charge, by card.
    requests: HashMap<String, usize>,
    /// The references that a client has asked about again, while their first response was still missing.
    retried: HashSet<String>,
    /// The cards with a request that waits for the kill.
    pub(super) parked: HashSet<String>,
    is_killed: bool,
}

struct Seen {
    body: Value,
    /// `None` while the first request runs.
    response: Option<Message>,
}

impl Books {
    /// The ids of a card's charges.
    pub(super) fn charges(&self, card: &str) -> Vec<String> {
        let numbers = (0..self.charges.len()).filter(|number| self.charges[*number]["card"] == card);
        numbers.map(charge_id).collect()
    }

    pub(super) fn requests(&self, card: &str) -> usize {
        self.requests.get(card).copied().unwrap_or(0)
    }

    pub(super) fn forget_keys(&mut self) {
        self.keys.clear();
    }
}

#[derive(Clone)]
pub(super) struct Bank {
    pub(super) address: SocketAddr,
    shared: Arc<(Mutex<Books>, Condvar)>,
}

impl Bank {
    /// Its thread lives as long as the process.
    pub(super) fn start() -> Bank {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let bank = Bank {
            address: listener.local_addr().unwrap(),
            shared: Arc::default(),
        };
        let serving = bank.clone();
        std::thread::spawn(move || {
            for socket in listener.incoming().flatten() {
                let serving = serving.clone();
                std::thread::spawn(move || serving.serve(Connection::new(socket)));
            }
        });
        bank
    }

    pub(super) fn books(&self) -> MutexGuard<'_, Books> {
        self.shared.0.lock().unwrap()
    }

    /// Ends the parked requests, and parks no further ones.
    pub(super) fn notice_kill(&self) {
        self.books().is_killed = true;
        self.shared.1.notify_all();
    }

    fn serve(&self, mut connection: Connection) -> std::io::Result<()> {
        let request = connection.read()?;
        let target = request.start.split(' ').nth(1).unwrap();
        let response = match target.strip_prefix("/charges?reference=") {
            Some(reference) => Some(self.find(reference)),
            None => self.charge_once(&request),
        };
        response.map_or(Ok(()), |response| connection.write(response.encode()))
    }

    fn find(&self, reference: &str) -> Message {
        let mut books = self.books();
        let found = books
            .charges
            .iter()
            .position(|charge| charge["reference"] == reference);
        let Some(number) = found else {
            return response(404, &json!({"error": "no such charge"}));
        };
        books.retried.insert(reference.to_owned());
        self.shared.1.notify_all();
        response(200, &json!({"id": charge_id(number)}))
    }

    /// Returns `None` to close the connection without a response.
    fn charge_once(&self, request: &Message) -> Option<Message> {
        let body: Value = serde_json::from_str(&request.body).unwrap();
        let [card, reference] = ["card", "reference"].map(|name| body[name].as_str().unwrap().to_owned());
        let (fault, key) = (Fault::of(&card), request.header("idempotency-key"));
        let mut books = self.books();
        *books.requests.entry(card.clone()).or_default() += 1;
        if fault == Fault::BankUnavailable && books.requests(&card) <= 2 {
            return Some(response(503, &json!({"error": "unavailable"})));
        }
        if fault == Fault::KilledBeforeCharge && !books.is_killed {
            drop(self.park(books, card));
            return None;
        }
        if let Some(seen) = key.as_ref().and_then(|key| books.keys.get(key)) {
            let replay = match &seen.response {
                _ if seen.body != body => response(400, &json!({"error": "the key has other parameters"})),
                None => response(409, &json!({"error": "the key is in use"})),
                Some(first) => first.clone(),
            };
            books.retried.insert(reference);
            self.shared.1.notify_all();
            return Some(replay);
        }

        let first = match fault {
            Fault::Declined => response(402, &json!({"error": "card_declined"})),
            Fault::BankStores500 => response(500, &json!({"error": "internal"})),
            _ => response(201, &json!({"id": charge_id(books.charges.len())})),
        };
        if fault != Fault::Declined {
            books.charges.push(body.clone());
        }
        if let Some(key) = &key {
            books.keys.insert(key.clone(), Seen { body, response: None });
        }
        books = match fault {
            Fault::BankSlow => {
                let is_first = |books: &mut Books| !books.retried.contains(&reference);
                self.shared.1.wait_while(books, is_first).unwrap()
            }
            Fault::KilledAfterCharge => self.park(books, card),
            _ => books,
        };
        if let Some(seen) = key.and_then(|key| books.keys.get_mut(&key)) {
            seen.response = Some(first.clone());
        }
        (fault != Fault::BankLosesResponse).then_some(first)
    }

    fn park<'a>(&self, mut books: MutexGuard<'a, Books>, card: String) -> MutexGuard<'a, Books> {
        books.parked.insert(card);
        self.shared.1.wait_while(books, |books| !books.is_killed).unwrap()
    }
}

fn charge_id(number: usize) -> String {
    format!("ch_{number}")
}

fn response(status: u16, document: &Value) -> Message {
    let response = Message {
        start: format!("HTTP/1.1 {status} Status"),
        headers: Vec::new(),
        body: document.to_string(),
    };
    response
        .set("content-type", "application/json")
        .set("connection", "close")
}
