//! Operations with KEEP and AGE on two shards that lose records. The same seed gives the same trace.
//!
//! The cluster simulation proves that no acknowledged record is lost. This one loses them on purpose: records expire,
//! a shard returns to an earlier state of its log, and a client flushes it or deletes a key. Slots move between shards whose
//! clocks differ by an hour. Workers die, lose replies and fail without effect, and ABORTs arrive late and repeatedly.
//! In every other seed, an operator merges copies of any earlier moment, at any time.
//!
//! [`Callers::Repeating`] take abandoned operations over with REPEAT. Their provider deduplicates, but forgets a key two holds
//! after `repeat_for`. Half of their operations have no AGE, and some of those also meet older code without a key.
//!
//! | check | property |
//! |---|---|
//! | `one_effect` | No operation has two effects. |
//! | `grant_follows_abort` | A second owner acquires a key only after an ABORT, or with REPEAT. |
//! | `kept_stays` | A kept record ends only by a result, ABORT or an injected loss. |
//! | `no_needless_doubt` | A young operation that was created after the last loss is never in doubt. |
//! | `age_is_true` | After a grant, the record has the operation's age, on whichever shard. |
//! | `operations_end` | Each operation completes once the faults have stopped. |
//! | `old_needs_resolver` | No abandoned operation runs unasked after `repeat_for`. |
//! | `no_needless_refusal` | REPEAT takes a younger one over. |
//! | `one_at_a_time` | Before the effect, no takeover overlaps another worker, even after a loss. |
//! | `merged_replays` | After the merge of a live result, a BEGIN without AGE gets that result. |
//! | `result_stays` | A merge changes no result. |
//! | `never_younger` | A merged operation is as old as its copy says, and as old as the record that it replaces. |
//! | `repeat_writes_nothing` | The same merge again appends nothing to the log. |
//!
//! The engine is real, with its export and import of keys. The log is a byte vector, and a move is atomic.
//! `testsuite/tests/horizon.rs` checks with real processes that each kind of loss sets the horizon.

mod lowering;
mod merge;
mod operation;
mod reached;
mod repeat;
mod safeguard;
mod shard;
mod stale;

use idem_protocol::horizon::HorizonCause;

use self::operation::{Behaviour, Operation};
pub use self::reached::Reached;
pub use self::safeguard::Safeguard;
use self::shard::{HOLD_MS, Shards, TTL_MS};
use super::invariants::{Violation, named};
use super::wire::PARTS;
use crate::rng::Rng;

/// The number of events before the faults stop.
const EVENTS: usize = 300;

/// The promise needs a pause before each loss that exceeds the error of the ages. Workers outlast this pause.
const OUTAGE_MS: u64 = HOLD_MS / 2;

/// An operation needs this many deliveries at most: it waits for two holds, and meets two abandoned records.
const FINAL_DELIVERIES: usize = 8;

/// What the callers of a history do with an abandoned operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Callers {
    /// They ask their resolver.
    Resolving,
    /// They send REPEAT, and ask their resolver only if they may not or the server refuses.
    Repeating,
}

/// Runs one history without the `missing` safeguard. The violation of a check ends with the trace.
pub fn simulate(
    seed: u64,
    callers: Callers,
    missing: Option<Safeguard>,
    reached: &mut Reached,
) -> Result<(), Violation> {
    let mut world = World {
        rng: Rng::new(seed),
        shards: Shards::new(missing),
        callers,
        operations: Vec::new(),
        has_merges: seed.is_multiple_of(2),
    };
    world.run(reached).map_err(|violation| Violation {
        detail: format!("{}\n{}", violation.detail, world.shards.trace.join("\n")),
        ..violation
    })
}

struct World {
    rng: Rng,
    shards: Shards,
    callers: Callers,
    operations: Vec<Operation>,
    has_merges: bool,
}

impl World {
    fn run(&mut self, reached: &mut Reached) -> Result<(), Violation> {
        for _ in 0..EVENTS {
            self.shards.now += self.rng.below(40);
            self.step(reached)?;
        }
        for operation in &mut self.operations {
            let mut deliveries = 0..FINAL_DELIVERIES;
            while !operation.deliver(&mut self.shards, Behaviour::Reliable, reached)? {
                let outcome = deliveries
                    .next()
                    .map(drop)
                    .ok_or_else(|| format!("{} never ends", operation.key));
                named("operations_end", outcome)?;
                self.shards.now = operation.held_until(&self.shards).max(self.shards.now + HOLD_MS);
            }
        }
        if self.has_merges {
            stale::attempt(&mut self.shards, reached)?;
        }
        lowering::outage(&mut self.shards, reached)
    }

    fn step(&mut self, reached: &mut Reached) -> Result<(), Violation> {
        let (rng, shards) = (&mut self.rng, &mut self.shards);
        let shard = rng.index(2);
        match rng.below(100) {
            _ if self.operations.is_empty() => self.create(),
            0..5 => self.create(),
            // Nothing retries over a long weekend.
            5 => shards.now += rng.between(HOLD_MS, 2 * TTL_MS),
            6..9 => shards.now += HOLD_MS,
            9..13 => shards.back_up(shard),
            13 => shards.fail_over(shard),
            14..16 => shards.move_part(rng.index(PARTS), rng.below(5)),
            16..18 => {
                shards.now += OUTAGE_MS;
                // The old directory has the last state.
                self.operations
                    .iter_mut()
                    .for_each(|operation| operation.copy(shards));
                match rng.pick(&[
                    HorizonCause::Restore,
                    HorizonCause::Promotion,
                    HorizonCause::Flush,
                ]) {
                    HorizonCause::Flush => shards.flush(shard),
                    cause => shards.lose_since_backup(shard, cause),
                }
                reached.losses += 1;
                for operation in &mut self.operations {
                    operation.note_loss(shards, shard);
                }
            }
            18 if self.has_merges => {
                shards.now += OUTAGE_MS;
                let index = self.operations.len() - 1 - rng.index(self.operations.len().min(2));
                self.operations[index].copy(shards);
                self.operations[index].delete(shards);
            }
            19 if self.has_merges => {
                for operation in &mut self.operations {
                    operation.merge(shards, rng, reached)?;
                }
            }
            _ => {
                // Most events concern the newest operations, so that their attempts overlap.
                let range = rng.pick(&[2, 4, usize::MAX]).min(self.operations.len());
                let index = self.operations.len() - 1 - rng.index(range);
                let operation = &mut self.operations[index];
                if self.has_merges {
                    operation.stop_old_settlers(shards.now);
                    match rng.below(10) {
                        0 => operation.copy(shards),
                        1 => operation.merge(shards, rng, reached)?,
                        _ => {}
                    }
                }
                operation.step(shards, rng, reached)?;
            }
        }
        Ok(())
    }

    fn create(&mut self) {
        let key = format!("order-{}", self.operations.len());
        let mut operation = Operation::new(key, &self.shards);
        if self.callers == Callers::Repeating {
            operation.make_repeatable(&mut self.rng, &self.shards);
        }
        self.operations.push(operation);
    }
}
