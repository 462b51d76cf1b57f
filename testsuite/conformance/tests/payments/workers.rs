//! One worker process for each library.

use std::sync::{Arc, Mutex};

use idem_conformance::agent::{Agent, Executor};
use idem_conformance::library::Library;
use rustix::process::Signal;
use serde_json::{Value, json};

pub(crate) const HOLD_MS: u64 = 2000;
/// The retention and `resume_for` of the payments that expire during the test.
pub(crate) const SHORT_RETENTION_MS: u64 = 5000;
const LONG_RETENTION_MS: u64 = 86_400_000;

pub(crate) struct Worker {
    pub(crate) library: Library,
    process: Mutex<Process>,
    /// Locked during a pause or a restart.
    fault: Mutex<()>,
}

struct Process {
    agent: Arc<Agent>,
    store: Value,
    lasting: Arc<Executor>,
    expiring: Arc<Executor>,
}

impl Process {
    fn open(agent: Arc<Agent>, store: Value) -> Process {
        let open = |retention_ms: u64| {
            let options = json!({
                "prefix": "pay:",
                "resumable": true,
                "hold_ms": HOLD_MS,
                "renew_for_ms": retention_ms - HOLD_MS,
                "retention_ms": retention_ms,
                "resume_for_ms": retention_ms,
                // The queue repeats a failed call, so no call needs to outlast an outage.
                "retry_for_ms": 1000,
                "settle_for_ms": 1000,
            });
            Arc::new(agent.try_open(&store, &options).unwrap())
        };
        Process {
            lasting: open(LONG_RETENTION_MS),
            expiring: open(SHORT_RETENTION_MS),
            agent,
            store,
        }
    }
}

impl Worker {
    pub(crate) fn start(library: Library, store: &Value) -> Worker {
        Worker {
            library,
            process: Mutex::new(Process::open(Agent::start(library), store.clone())),
            fault: Mutex::default(),
        }
    }

    /// `None` while the worker is paused or restarts.
    pub(crate) fn executor(&self, is_expiring: bool) -> Option<Arc<Executor>> {
        drop(self.fault.try_lock().ok()?);
        let process = self.process.lock().unwrap();
        Some(Arc::clone(if is_expiring {
            &process.expiring
        } else {
            &process.lasting
        }))
    }

    /// Later calls use `store`. Running calls continue with the old one.
    pub(crate) fn move_to(&self, store: &Value) {
        let mut process = self.process.lock().unwrap();
        *process = Process::open(Arc::clone(&process.agent), store.clone());
    }

    pub(crate) fn kill_and_start(&self) {
        let _only_fault = self.fault.lock().unwrap();
        let mut process = self.process.lock().unwrap();
        process.agent.process.signal(Signal::KILL);
        *process = Process::open(Agent::start(self.library), process.store.clone());
    }

    pub(crate) fn pause_during(&self, wait: impl FnOnce()) {
        let _only_fault = self.fault.lock().unwrap();
        let agent = Arc::clone(&self.process.lock().unwrap().agent);
        agent.process.signal(Signal::STOP);
        wait();
        agent.process.signal(Signal::CONT);
    }
}
