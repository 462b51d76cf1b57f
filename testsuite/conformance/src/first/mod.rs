//! The first payment of each language's manual, exactly as printed, against a bank without idempotency keys.
//!
//! The worker meets duplicates, a changed amount, a timeout, and the death of itself and of the server. The queue only retries, and
//! **every order must end with one charge and its receipt.** apps/README.md specifies the workers.
//!
//! The example has a timeout of 20 seconds, and the default hold of 60. With `IDEM_LONG=1`, the test waits for both. Otherwise the
//! bank's client shortens that timeout, and the test ends the holds itself.

mod bank;

use std::io::Write;
use std::path::PathBuf;
use std::process::{ChildStdin, Command};
use std::time::Duration;

use clap::ValueEnum;
use idem_harness::env::is_long;
use idem_harness::nodes::{Node, options};
use idem_harness::process::{Daemon, binaries};
use idem_harness::wait::wait_up_to;
use rustix::process::Signal;

use crate::records;
use bank::Bank;

/// More than the example's hold.
const PATIENCE: Duration = Duration::from_secs(120);

/// A language whose manual has the example.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Language {
    /// docs/guides/rust.md.
    Rust,
    /// clients/python/README.md, and README.md.
    Python,
    /// clients/node/README.md.
    Node,
    /// clients/go/README.md.
    Go,
    /// clients/java/README.md.
    Java,
}

impl Language {
    /// The name on the command line.
    pub fn name(self) -> String {
        self.to_possible_value().unwrap().get_name().to_owned()
    }

    fn program(self) -> PathBuf {
        match self {
            Language::Rust => binaries::example("first-rust"),
            _ => binaries::target_directory()
                .join("apps")
                .join(format!("first-{}", self.name())),
        }
    }
}

#[derive(Clone, Copy)]
struct Order {
    id: &'static str,
    /// See [`Bank`].
    card: &'static str,
    cents: u32,
}

fn order(id: &'static str, card: &'static str) -> Order {
    Order {
        id,
        card,
        cents: 1250,
    }
}

struct Worker {
    process: Daemon,
    queue: ChildStdin,
}

impl Worker {
    fn start(language: Language, server: &Node, bank: &Bank) -> Worker {
        let (process, queue) = Daemon::start_with_input(
            Command::new(language.program())
                .env("IDEMD_URL", format!("redis://{}", server.address))
                .env("BANK_URL", format!("http://{}", bank.address))
                .env("TIMEOUT_DIVISOR", if is_long() { "1" } else { "20" }),
        );
        let worker = Worker { process, queue };
        assert_eq!(worker.next_line(), "ready");
        worker
    }

    fn send(&mut self, Order { id, card, cents }: Order) {
        writeln!(self.queue, "{id} {card} {cents}").unwrap();
    }

    #[track_caller]
    fn next_line(&self) -> String {
        let line = self.process.next_line(PATIENCE);
        line.unwrap_or_else(|error| panic!("{error}: {}", self.process.stderr()))
    }

    /// Returns what the worker has told its queue.
    #[track_caller]
    fn deliver(&mut self, order: Order) -> String {
        self.send(order);
        self.next_line()
    }
}

struct Shop {
    language: Language,
    server: Node,
    bank: Bank,
    worker: Worker,
}

/// Panics if an order ends in another way.
pub fn run(language: Language) {
    let (server, bank) = (Node::primary(options()), Bank::start());
    let mut shop = Shop {
        language,
        worker: Worker::start(language, &server, &bank),
        server,
        bank,
    };
    shop.decline();
    let paid = [shop.deliver_ten_at_once(), shop.kill_the_server()];
    // A cold client could reach its shortened timeout before it has sent the request.
    let late = shop.time_out();
    let [before, after] = shop.kill_the_worker();
    shop.resolve(&[late, before, after]);
    for order in paid {
        shop.assert_paid(order);
        let changed = Order { cents: 99, ..order };
        assert_eq!(shop.worker.deliver(changed), format!("reject {}", order.id));
    }
}

impl Shop {
    fn wait_for_stopped_requests(&self, count: usize) {
        wait_up_to(PATIENCE, "the orders have reached the bank", || {
            self.bank.books().stopped.len() == count
        });
    }

    fn deliver_ten_at_once(&mut self) -> Order {
        let order = order("ten", "stops-after-charge");
        (0..10).for_each(|_| self.worker.send(order));
        for _ in 0..9 {
            assert_eq!(self.worker.next_line(), "retry ten");
        }
        self.wait_for_stopped_requests(1);
        assert_eq!(self.worker.deliver(Order { cents: 99, ..order }), "reject ten");
        self.bank.resume();
        assert_eq!(self.worker.next_line(), "ack ten ch_0");
        order
    }

    /// The server dies between BEGIN and COMPLETE, and is back before the library gives up.
    fn kill_the_server(&mut self) -> Order {
        let order = order("restart", "stops-after-charge");
        self.worker.send(order);
        self.wait_for_stopped_requests(1);
        self.server.kill();
        self.bank.resume();
        self.server.start();
        assert_eq!(self.worker.next_line(), "ack restart ch_1");
        order
    }

    fn decline(&mut self) {
        for _ in 0..2 {
            let answer = self.deliver_until_final(order("poor", "declined"));
            assert_eq!(answer, "ack poor declined");
        }
        assert_eq!(self.bank.books().requests("poor"), 1);
    }

    fn kill_the_worker(&mut self) -> [Order; 2] {
        let orders = [
            order("before", "stops-before-charge"),
            order("after", "stops-after-charge"),
        ];
        orders.iter().for_each(|order| self.worker.send(*order));
        self.wait_for_stopped_requests(2);
        self.worker.process.signal(Signal::KILL);
        self.worker.process.wait_exit(PATIENCE).unwrap();
        self.bank.resume();
        self.worker = Worker::start(self.language, &self.server, &self.bank);
        orders
    }

    fn time_out(&mut self) -> Order {
        // This also replaces any connection to the killed server.
        self.decline();
        let order = order("late", "slow");
        assert_eq!(self.worker.deliver(order), "retry late");
        wait_up_to(PATIENCE, "the bank has charged after the timeout", || {
            !self.bank.books().receipts(order.id).is_empty()
        });
        order
    }

    /// No record says whether these orders were charged. They must wait for their holds, and then for the bank's answer.
    fn resolve(&mut self, orders: &[Order]) {
        for order in orders {
            assert_eq!(self.worker.deliver(*order), format!("retry {}", order.id));
        }
        assert_eq!(self.bank.books().lookups, [""; 0]);
        for order in orders {
            if !is_long() {
                self.end_hold(*order);
            }
            self.assert_paid(*order);
        }
        assert_eq!(
            self.bank.books().lookups,
            Vec::from_iter(orders.iter().map(|order| order.id))
        );
    }

    fn end_hold(&self, order: Order) {
        let key = format!("shop:charge:{}", order.id);
        let owner = records::field(&self.server, &key, "owner").unwrap();
        assert_eq!(self.server.ask("HORIZON CLEAR"), "OK");
        records::replant(&self.server, &key, &owner, Duration::ZERO);
    }

    fn deliver_until_final(&mut self, order: Order) -> String {
        let mut answer = String::new();
        wait_up_to(PATIENCE, "the worker no longer asks for a retry", || {
            answer = self.worker.deliver(order);
            !answer.starts_with("retry")
        });
        answer
    }

    #[track_caller]
    fn assert_paid(&mut self, order: Order) {
        let answer = self.deliver_until_final(order);
        let receipts = self.bank.books().receipts(order.id);
        assert_eq!(receipts.len(), 1, "{answer}");
        assert_eq!(answer, format!("ack {} {}", order.id, receipts[0]));
    }
}
