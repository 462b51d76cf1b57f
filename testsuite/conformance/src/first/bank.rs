//! A bank without idempotency keys: every request charges. The card says where the bank stops, so that the test can act there.

use std::collections::BTreeMap;
use std::net::{SocketAddr, TcpListener};
use std::sync::{Arc, Condvar, Mutex, MutexGuard};

use idem_harness::http::{Connection, Message};

#[derive(Default)]
pub(super) struct Books {
    /// The reference of each charge. Its position is its number.
    charges: Vec<String>,
    /// The reference of each request for a charge.
    requests: Vec<String>,
    pub(super) lookups: Vec<String>,
    /// The references whose first request waits for [`Bank::resume`].
    pub(super) stopped: Vec<String>,
}

impl Books {
    pub(super) fn receipts(&self, reference: &str) -> Vec<String> {
        let numbers = (0..self.charges.len()).filter(|number| self.charges[*number] == reference);
        numbers.map(|number| format!("ch_{number}")).collect()
    }

    pub(super) fn requests(&self, reference: &str) -> usize {
        self.requests.iter().filter(|known| *known == reference).count()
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

    /// Lets all stopped requests continue.
    pub(super) fn resume(&self) {
        self.books().stopped.clear();
        self.shared.1.notify_all();
    }

    fn serve(&self, mut connection: Connection) -> std::io::Result<()> {
        let request = connection.read()?;
        let (_, query) = request.start.split(' ').nth(1).unwrap().split_once('?').unwrap();
        let fields = BTreeMap::from_iter(query.split('&').map(|field| field.split_once('=').unwrap()));
        let (status, body) = if request.start.starts_with("GET") {
            self.find(fields["reference"])
        } else {
            self.charge(fields["reference"], fields["card"], &mut connection)
        };
        let response = Message {
            start: format!("HTTP/1.1 {status} Status"),
            headers: Vec::new(),
            body,
        };
        connection.write(response.set("connection", "close").encode())
    }

    fn find(&self, reference: &str) -> (u16, String) {
        let mut books = self.books();
        books.lookups.push(reference.to_owned());
        match books.receipts(reference).pop() {
            Some(receipt) => (200, receipt),
            None => (404, "no such charge".to_owned()),
        }
    }

    /// Only the first request of a reference meets the fault of its card.
    fn charge(&self, reference: &str, card: &str, connection: &mut Connection) -> (u16, String) {
        self.books().requests.push(reference.to_owned());
        let is_first = self.books().requests(reference) == 1;
        match card {
            "declined" => return (402, "declined".to_owned()),
            "stops-before-charge" if is_first => {
                self.stop(reference);
                return (500, "dropped".to_owned());
            }
            // The worker gives up, and only then does the bank charge.
            "slow" if is_first => while connection.read().is_err_and(|error| is_timeout(&error)) {},
            _ => {}
        }
        self.books().charges.push(reference.to_owned());
        if card == "stops-after-charge" && is_first {
            self.stop(reference);
        }
        (201, self.books().receipts(reference).pop().unwrap())
    }

    fn stop(&self, reference: &str) {
        let mut books = self.books();
        books.stopped.push(reference.to_owned());
        let is_stopped = |books: &mut Books| books.stopped.iter().any(|stopped| stopped == reference);
        drop(self.shared.1.wait_while(books, is_stopped).unwrap());
    }
}

fn is_timeout(error: &std::io::Error) -> bool {
    matches!(
        error.kind(),
        std::io::ErrorKind::WouldBlock | std::io::ErrorKind::TimedOut
    )
}
