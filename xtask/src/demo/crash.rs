//! Kills a server under the workload of the crash tests, and lets their model judge the restarted one.

use std::thread;
use std::time::{Duration, Instant};

use idem_harness::ledger::{Ledger, Recorder};
use idem_harness::model::{Clocks, Keys};
use idem_harness::rng::Rng;

use super::output::say;
use super::server::Server;
use crate::failure::Failure;

const CLIENTS: u64 = 4;
const PIPELINE_MAX: u64 = 4;
/// The server is killed after this many calls, or on a slow disk after this time.
const KILL_AFTER_CALLS: usize = 12_000;
const KILL_AFTER_TIME: Duration = Duration::from_secs(4);

/// Returns the calls of the clients.
pub(super) fn write_and_kill(server: Server) -> Result<Ledger, Failure> {
    let recorder = &Recorder::new(&[Keys::Timeless, Keys::Jobs]);
    let connections = (0..CLIENTS)
        .map(|_| server.connect())
        .collect::<Result<Vec<_>, _>>()?;
    thread::scope(|scope| {
        for (id, mut connection) in (0..).zip(connections) {
            scope.spawn(move || {
                recorder.send_until_lost(&mut connection, id, PIPELINE_MAX, &mut Rng::new(id))
            });
        }
        let began = Instant::now();
        while recorder.ledger().calls.len() < KILL_AFTER_CALLS && began.elapsed() < KILL_AFTER_TIME {
            thread::sleep(Duration::from_millis(5));
        }
        say(&format!(
            "{CLIENTS} connections race to begin, renew, complete and abort the same operations.\n$ kill -9 {}",
            server.id()
        ))?;
        server.kill()
    })?;
    let mut ledger = recorder.ledger().clone();
    ledger.note_crash();
    say(&format!(
        "acknowledged  {:>6}   BEGINs and COMPLETEs that succeeded\n\
         unknown       {:>6}   commands in flight at the kill; each may or may not have taken effect",
        ledger.acknowledged(),
        ledger.unknown()
    ))?;
    if ledger.acknowledged() == 0 {
        return Err(Failure::new(
            "the server has acknowledged no write before the kill",
        ));
    }
    Ok(ledger)
}

/// Reads every key from the restarted `server`. Fails unless a server without a crash could have given all replies.
pub(super) fn verify(server: &Server, ledger: &Ledger) -> Result<(), Failure> {
    let mut client = server.connect()?;
    let violations = ledger.violations_with(Clocks::Steady, |words| {
        client.call(words).expect("the server replies")
    });
    if let Some(violation) = violations.first() {
        return Err(Failure::new(violation.clone()));
    }
    say(&format!(
        "verified      {:>6}   keys: each state, owner, deadline and result agrees with every reply before the kill",
        ledger.keys().len()
    ))
}
