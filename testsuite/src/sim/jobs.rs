//! Workers that renew their holds and ask for fencing tokens, and resolvers that take their keys.
//!
//! A worker does not wait for its replies. It can therefore go on after a lost one, and also after its hold has ended.

use super::clients::{Action, Answer, Command, Reply};
use crate::rng::Rng;

/// Few keys, so that each one has many attempts.
const KEYS: u64 = 4;

#[derive(Default)]
pub(super) struct Jobs {
    owners: u64,
    /// The newest attempt of each key that has one.
    workers: Vec<Command>,
    aborts: Vec<Command>,
}

impl Jobs {
    pub(super) fn next_command(&mut self, rng: &mut Rng) -> Command {
        if !self.aborts.is_empty() && rng.chance(30) {
            return self.aborts.swap_remove(rng.index(self.aborts.len()));
        }
        if !self.workers.is_empty() && rng.chance(55) {
            let index = rng.index(self.workers.len());
            let worker = self.workers[index].clone();
            let action = match rng.below(20) {
                0..2 => Action::Keep,
                2..5 => Action::ClaimAgain,
                5 => Action::Release,
                _ => Action::Renew,
            };
            if action == Action::Release || rng.chance(10) {
                self.workers.swap_remove(index);
            }
            return Command { action, ..worker };
        }
        self.owners += 1;
        let key = rng.below(KEYS);
        Command {
            action: Action::Claim,
            key: format!("job-{key}"),
            owner: format!("worker-{}", self.owners),
            expires: true,
            is_kept: key.is_multiple_of(2),
        }
    }

    pub(super) fn receive(&mut self, reply: &Reply) {
        let command = reply.request.command.clone();
        if !matches!(command.action, Action::Claim | Action::ClaimAgain) {
            return;
        }
        match &reply.answer {
            Answer::Granted { .. } => {
                self.workers.retain(|worker| worker.key != command.key);
                self.workers.push(command);
            }
            Answer::Abandoned { owner } if self.aborts.iter().all(|abort| abort.owner != *owner) => {
                self.aborts.push(Command {
                    action: Action::Resolve,
                    owner: owner.clone(),
                    ..command
                });
            }
            _ => {}
        }
    }
}
