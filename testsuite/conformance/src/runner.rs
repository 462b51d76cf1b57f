//! Runs cases side by side.

use std::collections::HashMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};

use idem_harness::nodes::{Node, options};
use idem_harness::testdir::expect_failure;

use crate::agent::Agent;
use crate::cases::Case;
use crate::library::Library;
use crate::scene::Scene;

/// Most cases wait for timers. More at once would delay the timers of each other.
const THREADS: usize = 12;

/// Runs each case with its library, and returns whether it has passed. A failed case prints its reason.
pub fn run(runs: &[(Library, Case)]) -> Vec<bool> {
    // `cargo test` calls this function from several threads, and one run already loads two cores.
    static ONLY_RUN: Mutex<()> = Mutex::new(());
    let _only_run = ONLY_RUN.lock();
    let (server, agents) = (Node::primary(options()), Mutex::new(HashMap::new()));
    // Cases invent operations that are older than this server. A case about the horizon starts its own.
    assert_eq!(server.ask("HORIZON CLEAR"), "OK");
    let (next, passed) = (AtomicUsize::new(0), Mutex::new(vec![false; runs.len()]));
    let run_one = |index: usize| {
        let (library, case) = runs[index];
        let mut agents = agents.lock().unwrap();
        let agent = agents
            .entry(library)
            .or_insert_with(|| Agent::start_warm(library, server.address));
        let mut scene = Scene::new(case.name, library, agent.clone(), server.address);
        drop(agents);
        // The thread's name appears in the message of a panic.
        let thread = std::thread::Builder::new().name(format!("{library:?}: {}", case.name));
        let handle = thread.spawn(move || {
            if matches!(library, Library::Broken(_)) {
                expect_failure();
            }
            (case.run)(&mut scene);
            scene.proxy.heal();
        });
        handle.unwrap().join().is_ok()
    };
    std::thread::scope(|scope| {
        for _ in 0..THREADS {
            scope.spawn(|| {
                while let Some(index) =
                    Some(next.fetch_add(1, Ordering::Relaxed)).filter(|next| *next < runs.len())
                {
                    let has_passed = run_one(index);
                    passed.lock().unwrap()[index] = has_passed;
                }
            });
        }
    });
    passed.into_inner().unwrap()
}
