//! Drives scrubbing, begins the replacement of damaged files, and exchanges lost results with the other nodes.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use idem_cluster::register::Voter;
use idem_engine::results::Load;
use idem_protocol::repl::{Hello, LinkKind};
use idem_protocol::results::FileId;
use idem_replica::history;
use idem_replica::sender::SourceRole;
use idem_replica::{LinkError, LinkEvent};
use idem_wal::housekeeping::Task;
use idem_wal::results::marks;
use idem_wal::scrub::{DataFile, Finding, Plan};
use tokio::task::spawn_blocking;

use super::events::Event;
use super::serving::Serving;
use crate::clients::ClientLine;
use crate::results::peers::{self, Fetched, Lookup};
use crate::scrub::{Kind, Pass, ScrubReport};

impl Serving<'_> {
    /// Starts a pass if one is due.
    pub(super) fn tick_scrubber(&mut self, now: Instant) {
        let interval = Duration::from_secs(self.state.config.options().scrub_interval_seconds);
        let Some(kind) = self.state.scrubber.due(interval, now) else {
            return;
        };
        let mut plan = Plan {
            synced: self.node.synced(),
            snapshot: self.state.snapshots.last_start(),
            results: Vec::new(),
        };
        if kind == Kind::Regular {
            plan.results = self.node.spiller().files().used();
        }
        let events = self.backend.events.clone();
        // A send fails only after the run has ended.
        let report = move |report| drop(events.send(Event::Scrubbed(report)));
        match Pass::spawn(self.backend.storage.clone(), kind, plan, report) {
            Ok(pass) => self.state.scrubber.started(kind, pass),
            Err(error) => self.scrubbed(ScrubReport::Ended(kind, Duration::ZERO, Err(error)), now),
        }
    }

    pub(super) fn scrubbed(&mut self, report: ScrubReport, now: Instant) {
        let problem = match report {
            ScrubReport::Found(Finding::Damaged(file, reason)) => {
                self.note_damage(file, &reason);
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

    /// Whether the replacement of a damaged file waits for a longer log: for a new segment, or for a snapshot with a new start.
    pub(super) fn needs_record(&self) -> bool {
        let is_replacing =
            self.state.scrubber.repair.is_running() || self.node.spiller().files().is_list_outdated();
        is_replacing && !self.state.snapshots.is_running() && !self.state.snapshots.last_failed()
    }

    /// The value of [`Source::unrepaired`](idem_replica::sender::Source::unrepaired) for a link with this role.
    pub(super) fn unrepaired_files(&self, role: &SourceRole) -> BTreeSet<FileId> {
        // A full disk can stop the repair. The cluster may need the waiting node as its second member.
        if *role != SourceRole::ClusterPrimary || self.node.spiller().is_paused() {
            return BTreeSet::new();
        }
        let (spiller, is_reading) = (self.node.spiller(), self.backend.results.is_relocating);
        let used = spiller.files().used().into_iter().map(|(id, _)| id);
        used.filter(|id| is_reading || !spiller.has_tried_repair(*id))
            .collect()
    }

    /// Looks for damage that a link of a replica may have met.
    pub(super) fn check_sent_files(&mut self, event: &LinkEvent) {
        match event {
            // A replica that rejects a copy does not say why.
            LinkEvent::Joined { is_copying: true, .. } | LinkEvent::Ended(LinkError::Disk(_)) => {
                self.state.scrubber.suspect_log()
            }
            LinkEvent::Ended(LinkError::DamagedResults(id, offset)) => {
                self.note_sent_damage(*id, *offset);
                self.node.spilling().0.files_mut().hurry_repair(*id);
            }
            _ => {}
        }
    }

    pub(super) fn note_sent_damage(&mut self, id: FileId, offset: u64) {
        let reason = format!("it has no valid item at offset {offset}");
        self.note_damage(DataFile::Results(id), &reason);
    }

    /// Continues the repairs that an earlier run or the sender of this copy has not finished.
    pub(super) fn resume_repairs(&mut self) {
        for id in marks::list(&self.backend.storage) {
            if !self.note_damage(DataFile::Results(id), "it was found damaged before this start") {
                marks::clear(&self.backend.storage, id);
            }
        }
        self.count_damaged_results(&[]);
    }

    /// Updates the node's health after the files have changed. The role reads it at every event.
    pub(super) fn count_damaged_results(&mut self, removed: &[FileId]) {
        let has_damage = self.node.spiller().files().damaged() > 0;
        if std::mem::replace(&mut self.state.scrubber.has_damaged_results, has_damage) && !removed.is_empty()
        {
            let (storage, removed) = (self.backend.storage.clone(), removed.to_vec());
            spawn_blocking(move || removed.into_iter().for_each(|id| marks::clear(&storage, id)));
        }
    }

    /// Answers a node that has lost a result.
    pub(super) fn look_up(&self, lookup: Lookup) {
        // A log that has diverged can hold another result with the same deadline.
        if history::is_either_a_prefix(&self.hello(), &lookup.hello)
            && let Some(location) =
                self.node
                    .locate(lookup.db, &lookup.key, lookup.deadline, lookup.value_bytes)
        {
            let _ = lookup.answer.send((location, self.backend.storage.clone()));
        }
    }

    /// Asks the other data nodes for `lost` records. Returns `None` if there is nothing to ask.
    pub(super) fn fetch(&self, lost: Vec<Load>) -> Option<impl Future<Output = Fetched> + use<>> {
        let cluster = self.state.role.cluster().filter(|_| !lost.is_empty())?;
        let (dialer, auth) = (self.state.config.dialer(), &self.backend.peers.as_ref()?.auth);
        let others = cluster
            .topology()
            .voters
            .iter()
            .filter(|voter| !voter.is_witness && voter.id != cluster.own_id());
        let mut others = Vec::from_iter(others);
        // A node that is down would cost a timeout.
        others.sort_by_key(|voter| !cluster.topology().register.members.contains(&voter.id));
        let dial = |voter: &Voter| (voter.address.clone(), dialer.to_peer_port(voter.peer_port, auth));
        let with_deadline = |load: Load| {
            let deadline = self.node.keyspace().get(load.db, &load.key)?.deadline();
            Some((load, deadline))
        };
        Some(peers::fetch(
            others.into_iter().map(dial).collect(),
            Hello {
                kind: LinkKind::Repair,
                ..self.hello()
            },
            lost.into_iter().filter_map(with_deadline).collect(),
        ))
    }

    /// Begins to replace `file`, and returns true. Does nothing if that has begun, or if nothing needs the file.
    pub(super) fn note_damage(&mut self, file: DataFile, reason: &str) -> bool {
        let action = match file {
            DataFile::Results(id) if self.node.spilling().0.files_mut().note_damage(id) => {
                let storage = self.backend.storage.clone();
                // Without the mark, a restart delays the repair until the next scrub pass.
                spawn_blocking(move || drop(marks::set(&storage, id)));
                self.count_damaged_results(&[]);
                "moves its records into other files"
            }
            DataFile::Segment(_) | DataFile::Snapshot(_) if self.state.scrubber.repair.found(file) => {
                self.backend.housekeeping.send(Task::NoteDamage(file));
                self.state.snapshots.retry_now();
                "replaces it with two new snapshots. Do not restart it meanwhile"
            }
            _ => return false,
        };
        self.state.scrubber.count_damaged_file();
        tracing::error!(
            "{file} is damaged: {reason}. The server {action}; see \"A file is damaged\" in runbook.md"
        );
        true
    }
}
