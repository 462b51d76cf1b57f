//! A later grant of a key never has a lower fencing token. After an attempt's hold or record has ended, it has a higher one.
//!
//! This check reads no log, because no token is stored. It alone notices a token from a time that a restart takes back,
//! and a move to a shard with an earlier clock.

use std::collections::{BTreeMap, BTreeSet};

use crate::sim::clients::{Action, Answer, Command, Reply};

#[derive(Debug)]
struct Grant {
    owner: String,
    token: u64,
    received_at: u64,
}

#[derive(Default)]
pub(in crate::sim) struct Tokens {
    grants: BTreeMap<String, Vec<Grant>>,
    /// These workers may have given up their key within the millisecond of their grant.
    released: BTreeSet<String>,
}

impl Tokens {
    pub(in crate::sim) fn note_sent(&mut self, command: &Command) {
        if command.action == Action::Release {
            self.released.insert(command.owner.clone());
        }
    }

    pub(in crate::sim) fn check(&mut self, reply: &Reply, now: u64) -> Result<(), String> {
        let (Answer::Granted { token }, Command { key, owner, .. }) = (&reply.answer, &reply.request.command)
        else {
            return Ok(());
        };
        let grants = self.grants.entry(key.clone()).or_default();
        for earlier in grants
            .iter()
            .filter(|grant| grant.received_at < reply.request.sent_at)
        {
            let has_ended = earlier.owner != *owner && !self.released.contains(&earlier.owner);
            if *token < earlier.token + u64::from(has_ended) {
                return Err(format!(
                    "{owner} got the token {token} for {key} after {earlier:?}"
                ));
            }
        }
        grants.push(Grant {
            owner: owner.clone(),
            token: *token,
            received_at: now,
        });
        Ok(())
    }
}
