//! The campaign of `docs/guides/batches.md`: one call for each mail, and then a sweep.
//!
//! The worker dies three times, the server restarts, and the provider refuses every seventh request. No worker returns to a
//! mail whose work has begun, so only the sweep can find those. All options have their defaults, except a short hold.

use std::collections::BTreeSet;
use std::sync::Mutex;

use idem_harness::wait::{TIMEOUT, wait_until};
use rustix::process::Signal;
use serde_json::json;

use super::sweeps::follow;
use crate::agent::{Executor, summary};
use crate::case::list;
use crate::scene::Scene;

list!(campaign, Scene: every_mail_is_sent_once);

const MAILS: usize = 160;
const THREADS: usize = 8;

#[derive(Default)]
struct Provider {
    requests: usize,
    sent: Vec<String>,
}

impl Provider {
    /// Returns false for a 451.
    fn send(&mut self, mail: &str) -> bool {
        self.requests += 1;
        let is_accepted = !self.requests.is_multiple_of(7);
        self.sent.extend(is_accepted.then(|| mail.to_owned()));
        is_accepted
    }

    fn search(&self, mail: &str) -> &'static str {
        match self.sent.iter().any(|sent| sent == mail) {
            true => "return",
            false => "run_again",
        }
    }
}

fn open(scene: &Scene) -> Executor {
    scene.open(json!({"hold_ms": 4000})).resolving()
}

/// Calls until the provider takes the mail. Any other error fails the case, because the worker would skip that mail.
fn deliver(once: &Executor, mail: &str, provider: &Mutex<Provider>) {
    loop {
        let mut call = once.run_with(mail, json!({"name": "mail", "no_effect_for": "refused"}));
        let last = loop {
            match summary(&call.try_next(2 * TIMEOUT).expect("the worker lives")).as_str() {
                "began" if provider.lock().unwrap().send(mail) => _ = call.returns(7),
                "began" => _ = call.tell("refuse"),
                "resolving" => call.send(json!({"do": provider.lock().unwrap().search(mail), "value": 7})),
                other => break other.to_owned(),
            }
        };
        match last.as_str() {
            "executed 7" | "replayed 7" => return,
            // The restart can delay an ABORT, or outlast this short hold.
            "error work" | "pending" | "error hold_lost" => {}
            other => panic!("mail {mail} has ended with {other}"),
        }
    }
}

/// Delivers `mails` concurrently, and calls `fault` meanwhile.
fn deliver_all(once: &Executor, mails: &[String], provider: &Mutex<Provider>, fault: impl FnOnce()) {
    std::thread::scope(|scope| {
        for part in mails.chunks(mails.len().div_ceil(THREADS)) {
            scope.spawn(move || part.iter().for_each(|mail| deliver(once, mail, provider)));
        }
        fault();
    });
}

fn every_mail_is_sent_once(scene: &mut Scene) {
    let mut node = scene.use_own_server();
    let provider = Mutex::new(Provider::default());
    let mails = Vec::from_iter((0..MAILS).map(|mail| mail.to_string()));
    let mut parts = mails.chunks(MAILS / 4);
    for signal in [Signal::KILL, Signal::KILL, Signal::TERM] {
        let (agent, once) = (scene.use_own_agent(scene.library), open(scene));
        let (interrupted, finished) = parts.next().unwrap().split_at(2);
        deliver_all(&once, finished, &provider, || ());
        // The worker dies after it has sent the first of these mails, and before it has sent the second.
        let calls = Vec::from_iter(
            interrupted
                .iter()
                .map(|mail| once.operating_with(mail, json!({"name": "mail"}))),
        );
        provider.lock().unwrap().sent.push(interrupted[0].clone());
        agent.process.signal(signal);
        agent
            .process
            .wait_exit(TIMEOUT)
            .expect("the signal ends the worker");
        drop(calls);
    }
    scene.use_own_agent(scene.library);
    let once = open(scene);
    node.kill();
    deliver_all(&once, parts.next().unwrap(), &provider, || {
        let address = scene.store["urls"][0]
            .as_str()
            .unwrap()
            .trim_start_matches("redis://");
        scene.agent.process.logged(address);
        node.start();
    });

    let mut swept = BTreeSet::new();
    wait_until("the sweeps have ended every operation", || {
        for (mail, report) in follow(once.sweep("mail"), |mail| provider.lock().unwrap().search(mail)) {
            if report["outcome"] == "run_again" {
                deliver(&once, &mail, &provider);
            }
            swept.insert(mail);
        }
        node.number("idem_pending_records") == 0
    });
    assert!(swept.len() >= 6, "{swept:?}");
    let mut sent = provider.into_inner().unwrap().sent;
    sent.sort_by_key(|mail| mail.parse::<usize>().unwrap());
    assert_eq!(sent, mails);
}
