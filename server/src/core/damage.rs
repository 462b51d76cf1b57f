//! Drives scrubbing, and gets intact result files from the other nodes.

use std::time::{Duration, Instant};

use idem_protocol::results::ListedFile;
use idem_replica::{LinkError, LinkEvent, repair};
use idem_store::Event as StoreEvent;
use idem_transport::{Address, Dialer};
use idem_wal::results::{BadCopies, marks};
use idem_wal::scrub::{Finding, Plan};

use super::events::Event;
use super::serving::Serving;
use crate::clients::ClientLine;
use crate::os::entropy::random;
use crate::os::exit::end_at_once;
use crate::scrub::{Kind, Pass, ScrubReport};

impl Serving<'_> {
    /// Starts a pass if one is due.
    pub(super) fn tick_scrubber(&mut self, now: Instant) {
        let interval = Duration::from_secs(self.state.config.options().scrub_interval_seconds);
        let Some(kind) = self.state.scrubber.take_due(interval, now) else {
            return;
        };
        let mut plan = Plan {
            synced: self.node.synced(),
            snapshot: self.state.store.newest_snapshot(),
            results: Vec::new(),
        };
        if kind == Kind::Regular {
            let catalog = self.node.catalog();
            plan.results = catalog
                .listed()
                .filter(|file| file.id.seal <= catalog.indexed())
                .collect();
            // A pass can take days. A server that restarts more often must not check the same files each time.
            let first = usize::from_le_bytes(random()) % plan.results.len().max(1);
            plan.results.rotate_left(first);
            self.state.store.handle(StoreEvent::Scrub);
        }
        let events = self.backend.events.clone();
        // A send fails only after the run has ended.
        let report = move |report| drop(events.send(Event::Scrubbed(report)));
        let budget = self.state.store.budget().clone();
        match Pass::spawn(self.backend.storage.clone(), kind, plan, budget, report) {
            Ok(pass) => self.state.scrubber.started(kind, pass),
            Err(error) => self.scrubbed(ScrubReport::Ended(kind, Duration::ZERO, Err(error)), now),
        }
    }

    pub(super) fn scrubbed(&mut self, report: ScrubReport, now: Instant) {
        let problem = match report {
            ScrubReport::Found(Finding::Damaged(file, reason)) => {
                self.state.store.handle(StoreEvent::Damaged(file, reason));
                None
            }
            ScrubReport::Found(Finding::Skipped(file, error)) => Some(format!("{file}: {error}")),
            ScrubReport::Ended(kind, took, result) => {
                self.state.scrubber.ended(kind, took, result.is_ok(), now);
                result.err().map(|error| format!("the data directory: {error}"))
            }
        };
        if let Some(problem) = problem {
            let warn = || tracing::warn!("cannot scrub {problem}");
            self.state.client_log.write(ClientLine::ScrubFailed, now, warn);
        }
    }

    /// Looks for damage that a link of a replica may have met. A replica that rejects a copy does not say why.
    pub(super) fn check_sent_files(&mut self, event: &LinkEvent) {
        if let LinkEvent::Joined { is_copying: true, .. } | LinkEvent::Ended(LinkError::Disk(_)) = event {
            self.state.scrubber.suspect_log();
        }
    }

    /// Replaces a damaged result file, on a thread of its own.
    pub(super) fn repair(&mut self, file: ListedFile, mut bad: BadCopies) {
        let storage = self.backend.storage.clone();
        let events = self.backend.events.clone();
        let peers = self.other_nodes();
        let hello = self.hello();
        let body = move || {
            if let Err(error) = marks::set(&storage, file.id) {
                let id = file.id;
                tracing::warn!(
                    "cannot mark results/{id} as damaged, so a restart would delay its repair: {error}"
                );
            }
            let result = match repair::fetch(&storage, &file, &peers, &hello, &mut bad) {
                Ok(()) => idem_results::read_counts(&storage, &file).map_err(|fault| fault.to_string()),
                Err(error @ LinkError::Fatal(_)) => end_at_once(&error.to_string()),
                Err(error) => Err(error.to_string()),
            };
            // A send fails only after the run has ended.
            let _ = events.send(Event::Store(StoreEvent::Repaired(file.id, result, bad)));
        };
        match std::thread::Builder::new()
            .name("idem-repair".to_owned())
            .spawn(body)
        {
            Ok(thread) => self.backend.repair = Some(thread),
            Err(error) => self.state.store.handle(StoreEvent::Repaired(
                file.id,
                Err(error.to_string()),
                BadCopies::default(),
            )),
        }
    }

    /// The other data nodes of the cluster, or the primary of a replica.
    fn other_nodes(&self) -> Vec<(Address, Dialer)> {
        let role = &self.state.role;
        let dialer = self.state.config.dialer();
        let Some(cluster) = role.cluster() else {
            return Vec::from_iter(
                role.upstream()
                    .map(|primary| (primary.address().clone(), dialer.clone())),
            );
        };
        let topology = cluster.topology();
        let mut others = Vec::from_iter(
            topology
                .voters
                .iter()
                .filter(|voter| !voter.is_witness && voter.id != cluster.own_id()),
        );
        // A node that is down would cost a timeout.
        others.sort_by_key(|voter| !topology.register.members.contains(&voter.id));
        Vec::from_iter(others.iter().map(|voter| {
            (
                voter.address.clone(),
                dialer.to_peer_port(voter.peer_port, &self.peers().auth),
            )
        }))
    }
}
