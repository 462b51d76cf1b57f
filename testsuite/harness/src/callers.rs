//! Load from our packages and from plain Redis libraries, behind the command line of `clients/examples`.
//!
//! A program reads lines `ORDER AMOUNT`. It prints `charged ORDER` if it runs the work, and then `ORDER RECEIPT` or
//! `ORDER error: …`. All processes of a [`Callers`] get the same orders, so they send each other's duplicates.

use std::collections::BTreeMap;
use std::io::Write;
use std::net::SocketAddr;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

use crate::nodes::Node;
use crate::process::binaries::target_directory;
use crate::process::kill::{Process, read_lines};
use crate::wait::{TIMEOUT, wait_until};

/// A JVM can need longer than [`TIMEOUT`] to start on a busy machine.
const START_TIMEOUT: Duration = Duration::from_secs(120);

/// A program that charges each order once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Program {
    /// The Rust package.
    Rust,
    /// The executable with this name that `testsuite/clients/build` has left.
    Built(&'static str),
}

impl Program {
    /// The command for these nodes, or the reason why the program cannot run. Several nodes form the cluster `idem`.
    pub fn command(self, nodes: &[SocketAddr]) -> Result<Command, String> {
        let mut command = match self {
            Program::Rust => Command::new(target_directory().join("debug/examples/orders")),
            Program::Built(name) => crate::clients::built(name)?,
        };
        let path = Path::new(command.get_program());
        if path.is_absolute() && !path.exists() {
            return Err(format!(
                "{} is missing; run `cargo build --examples`",
                path.display()
            ));
        }
        command.env(
            "IDEMD_NODES",
            Vec::from_iter(nodes.iter().map(ToString::to_string)).join(","),
        );
        if nodes.len() > 1 {
            command.env("IDEMD_CLUSTER", "idem");
        }
        Ok(command)
    }
}

#[derive(Default)]
struct Ledger {
    charges: BTreeMap<String, u32>,
    receipts: BTreeMap<u64, String>,
    /// For each process, the number of its results.
    results: Vec<usize>,
    is_stopping: bool,
}

fn lock(ledger: &Mutex<Ledger>) -> MutexGuard<'_, Ledger> {
    ledger.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Processes that send one order after another.
pub struct Callers {
    ledger: Arc<Mutex<Ledger>>,
    threads: Vec<JoinHandle<()>>,
    processes: Vec<Process>,
}

impl Callers {
    /// Starts `count` processes.
    pub fn start(mut command: Command, count: usize) -> Callers {
        let ledger = Arc::new(Mutex::new(Ledger {
            results: vec![0; count],
            ..Ledger::default()
        }));
        let start = |index: usize| {
            let mut child = command
                .stdin(Stdio::piped())
                .stdout(Stdio::piped())
                .spawn()
                .expect("the program starts");
            let mut input = child.stdin.take().expect("stdin is a pipe");
            let ledger = Arc::clone(&ledger);
            let lines = read_lines(child.stdout.take().expect("stdout is a pipe"));
            let thread = std::thread::spawn(move || {
                let mut order = 0;
                // The last order may be the twin's, and may still be pending.
                while !lock(&ledger).is_stopping {
                    writeln!(input, "{order} 20").expect("the program reads");
                    let limit = if order == 0 { START_TIMEOUT } else { TIMEOUT };
                    let mut line = lines.recv_timeout(limit).expect("the program answers");
                    if let Some(charged) = line.strip_prefix("charged ") {
                        *lock(&ledger).charges.entry(charged.to_owned()).or_default() += 1;
                        line = lines.recv_timeout(TIMEOUT).expect("the program answers");
                    }
                    let receipt = line
                        .strip_prefix(&format!("{order} "))
                        .expect("the answer names its order");
                    if count == 1 || receipt != "error: pending" {
                        assert!(!receipt.starts_with("error"), "{line}");
                        let mut ledger = lock(&ledger);
                        assert_eq!(
                            ledger.receipts.entry(order).or_insert_with(|| receipt.to_owned()),
                            receipt
                        );
                        ledger.results[index] += 1;
                        order += 1;
                    }
                    std::thread::sleep(Duration::from_millis(2));
                }
            });
            (thread, Process::new(child))
        };
        let (threads, processes) = (0..count).map(start).unzip();
        Callers {
            ledger,
            threads,
            processes,
        }
    }

    /// Waits until every process has the results of new orders.
    #[track_caller]
    pub fn wait_for_progress(&self) {
        // A thread ends after its limit for the first answer.
        while lock(&self.ledger).results.contains(&0) && !self.threads.iter().any(JoinHandle::is_finished) {
            std::thread::sleep(Duration::from_millis(5));
        }
        let goal = lock(&self.ledger).receipts.len() + 10;
        wait_until("every caller gets results", || {
            assert!(
                !self.threads.iter().any(JoinHandle::is_finished),
                "a caller has failed"
            );
            lock(&self.ledger).results.iter().all(|results| *results >= goal)
        });
    }

    /// Stops the load. Asserts that each order was charged once, and that no key is pending on the `primaries`.
    #[track_caller]
    pub fn check(mut self, primaries: &[&Node]) {
        lock(&self.ledger).is_stopping = true;
        self.threads
            .drain(..)
            .for_each(|thread| thread.join().expect("no caller has failed"));
        self.processes.clear();
        let ledger = lock(&self.ledger);
        assert_eq!(ledger.charges.iter().find(|(_, count)| **count != 1), None);
        assert_eq!(ledger.charges.len(), ledger.receipts.len());
        let sum = |field| primaries.iter().map(|node| node.number(field)).sum::<u64>();
        let records = ["idem_records", "idem_pending_records"].map(sum);
        assert_eq!(records, [ledger.receipts.len() as u64, 0]);
    }
}
