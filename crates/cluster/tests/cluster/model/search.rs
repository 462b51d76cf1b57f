//! The breadth-first search and the random walk.

use std::collections::{HashSet, VecDeque};
use std::fmt;
use std::hash::{BuildHasherDefault, Hasher};

use idem_wal::storage::sim::SplitMix;

use super::checks::check;
use super::state::Violation;
use super::steps::{Successor, successors};
use super::system::Model;

pub(crate) struct Counterexample {
    pub(crate) violation: Violation,
    pub(crate) steps: Vec<Successor>,
}

impl fmt::Debug for Counterexample {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let steps: Vec<String> = self.steps.iter().map(Successor::describe).collect();
        write!(
            f,
            "{:?} in {} steps: {}",
            self.violation,
            steps.len(),
            steps.join("; ")
        )
    }
}

/// A fingerprint is already a hash.
#[derive(Default)]
struct Identity(u64);

impl Hasher for Identity {
    fn write(&mut self, _: &[u8]) {
        unreachable!("a fingerprint is one word");
    }

    fn write_u64(&mut self, word: u64) {
        self.0 = word;
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

/// Visits every state within the bounds. Returns their number, or a shortest counterexample.
pub(crate) fn search(mut model: Model) -> Result<usize, Counterexample> {
    let first = model.first_state();
    let mut seen = HashSet::<u64, BuildHasherDefault<Identity>>::from_iter([first.fingerprint()]);
    // For each state, the number of its predecessor and the index of the step.
    let mut origins = vec![(0, 0)];
    let (mut queue, mut steps, mut number) = (VecDeque::from([first]), Vec::new(), 0);
    while let Some(state) = queue.pop_front() {
        successors(&mut model, &state, &mut steps);
        for (index, step) in steps.iter().enumerate() {
            if seen.insert(step.state.fingerprint()) {
                origins.push((number, index as u32));
                if let Some(violation) = check(&mut model, &step.state) {
                    return Err(Counterexample {
                        violation,
                        steps: path_to(&mut model, &origins, origins.len() - 1),
                    });
                }
                queue.push_back(step.state);
            }
        }
        number += 1;
    }
    Ok(seen.len())
}

fn path_to(model: &mut Model, origins: &[(u32, u32)], number: usize) -> Vec<Successor> {
    if number == 0 {
        return Vec::new();
    }
    let (predecessor, index) = origins[number];
    let (mut path, mut steps) = (path_to(model, origins, predecessor as usize), Vec::new());
    let state = path.last().map_or_else(|| model.first_state(), |step| step.state);
    successors(model, &state, &mut steps);
    path.push(steps[index as usize]);
    path
}

/// Takes up to `len` random steps. Nodes also learn outdated registers.
pub(crate) fn walk(model: &mut Model, seed: u64, len: usize) -> Result<(), Counterexample> {
    let (mut rng, mut state) = (SplitMix(seed), model.first_state());
    let (mut path, mut steps) = (Vec::new(), Vec::new());
    // With equal weights, a walk would use up its faults before any write is acknowledged.
    let progress_weight = 1 + rng.below(24);
    model.past_registers.clear();
    for _ in 0..len {
        if model.past_registers.last() != Some(&state.register) {
            model.past_registers.push(state.register);
        }
        successors(model, &state, &mut steps);
        let (mut total, mut chosen, unchanged) = (0, None, state.fingerprint());
        for step in steps.iter().filter(|step| step.state.fingerprint() != unchanged) {
            let weight = if step.state.budget == state.budget {
                progress_weight
            } else {
                1
            };
            total += weight;
            if rng.below(total) < weight {
                chosen = Some(*step);
            }
        }
        let Some(step) = chosen else { break };
        state = step.state;
        path.push(step);
        if let Some(violation) = check(model, &state) {
            return Err(Counterexample {
                violation,
                steps: path,
            });
        }
    }
    Ok(())
}
