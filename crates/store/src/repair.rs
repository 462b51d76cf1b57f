//! Schedules the repair of damaged result files, one at a time.

use std::collections::BTreeMap;
use std::time::Duration;

use idem_protocol::results::FileId;

use crate::messages::Effect;
use crate::turn::Turn;

/// The delay between two attempts doubles up to the maximum. Each attempt reads a whole file.
const DELAY_MIN: Duration = Duration::from_secs(1);
const DELAY_MAX: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
struct Damage {
    try_at: Duration,
    /// Zero before the first attempt has failed.
    delay: Duration,
}

#[derive(Debug, Default)]
pub(crate) struct FileRepairs {
    damaged: BTreeMap<FileId, Damage>,
    is_running: bool,
}

impl FileRepairs {
    /// The damaged files, each with whether an attempt has failed.
    pub(crate) fn files(&self) -> impl ExactSizeIterator<Item = (FileId, bool)> {
        self.damaged
            .iter()
            .map(|(id, damage)| (*id, !damage.delay.is_zero()))
    }

    /// Returns whether the damage is news. No read keeps its file, so a file that has died meanwhile does not count.
    pub(crate) fn found<L>(&mut self, id: FileId, turn: &Turn<'_, L>) -> bool {
        is_needed(id, turn)
            && !self.damaged.contains_key(&id)
            && self.damaged.insert(id, Damage::default()).is_none()
    }

    pub(crate) fn advance<L>(&mut self, turn: &mut Turn<'_, L>) {
        self.damaged.retain(|id, _| is_needed(*id, turn));
        let next = self.damaged.iter().min_by_key(|(_, damage)| damage.try_at);
        let due = next.filter(|(_, damage)| {
            damage.try_at <= turn.inputs.now && !self.is_running && !turn.inputs.is_stopping
        });
        if let Some(file) = due.and_then(|(id, _)| turn.node.catalog().file(*id)) {
            self.is_running = true;
            turn.emit(Effect::Repair(file.listed));
        }
    }

    pub(crate) fn ended(&mut self, id: FileId, is_intact: bool, now: Duration) {
        self.is_running = false;
        if let Some(damage) = self.damaged.remove(&id).filter(|_| !is_intact) {
            let delay = (2 * damage.delay).clamp(DELAY_MIN, DELAY_MAX);
            self.damaged.insert(
                id,
                Damage {
                    try_at: now + delay,
                    delay,
                },
            );
        }
    }
}

fn is_needed<L>(id: FileId, turn: &Turn<'_, L>) -> bool {
    let file = turn.node.catalog().file(id);
    file.is_some_and(|file| !file.listed.last_deadline.has_expired(turn.inputs.time))
}
