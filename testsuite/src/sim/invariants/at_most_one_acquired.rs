//! At most one client receives `acquired` per key and lifetime.
//!
//! This check reads no log, and measures lifetimes in true time. It alone notices a new primary that keeps every record
//! but expires it by its own wall clock, and a key that a move has lost.

use std::collections::{BTreeMap, BTreeSet};

use crate::invariants::at_most_one_acquired::{History, Observation};
use crate::sim::clients::{Action, Answer, Command, Reply, SHORT_TTL_MS};

/// A replica stores its clock offset in steps of a second.
pub(super) const CLOCK_ERROR_MS: u64 = 1000;

#[derive(Default)]
pub(in crate::sim) struct Acquisitions {
    pub(super) lasting: History,
    /// For each expiring key, the earliest end of its last acquisition. With KEEP, the TTL counts from COMPLETE.
    expiring: BTreeMap<String, u64>,
    /// A client has sent DEL for these keys. Only the checks of the log follow them further.
    deleted: BTreeSet<String>,
}

impl Acquisitions {
    pub(in crate::sim) fn note_sent(&mut self, command: &Command, now: u64) {
        match command.action {
            Action::Delete => {
                self.deleted.insert(command.key.clone());
            }
            Action::Complete | Action::CompleteLarge if command.expires && command.is_kept => {
                self.expiring.insert(command.key.clone(), now + SHORT_TTL_MS);
            }
            _ => {}
        }
    }

    pub(in crate::sim) fn check(&mut self, reply: &Reply, now: u64) -> Result<(), String> {
        let (request, command) = (&reply.request, &reply.request.command);
        if command.expires {
            let ends_at = if command.is_kept {
                u64::MAX
            } else {
                request.sent_at + SHORT_TTL_MS
            };
            if reply.answer == Answer::Acquired
                && let Some(previous) = self.expiring.insert(command.key.clone(), ends_at)
                && now + CLOCK_ERROR_MS < previous
            {
                return Err(format!(
                    "{} was acquired again at {now}, before {previous}",
                    command.key
                ));
            }
            return Ok(());
        }
        let observation = match &reply.answer {
            _ if self.deleted.contains(&command.key) => return Ok(()),
            Answer::Acquired => Observation::Acquired(command.owner.clone()),
            Answer::Pending
            | Answer::Found {
                is_completed: false, ..
            } => Observation::Pending,
            Answer::Completed { owner } | Answer::Found { owner, .. } => {
                Observation::Completed(owner.clone().into_bytes())
            }
            Answer::Absent if request.stage.begun => {
                return Err(format!("{} was begun, and then absent", command.key));
            }
            // Only edits and jobs get the other answers.
            _ => return Ok(()),
        };
        self.lasting.record(&command.key, &request.stage, observation)
    }
}
