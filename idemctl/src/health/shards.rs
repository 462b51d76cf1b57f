//! The status of a sharded deployment: that of each shard, and the check that each slot has exactly one owner.

use futures_util::future::join_all;
use idem_protocol::shard::{SlotSet, Step};
use serde::Serialize;

use super::Severity::{Critical, Notice, Warning};
use super::problems::problem;
use super::{Problem, Status};
use crate::deployment::Deployment;
use crate::output::counted;
use crate::shards::{Roster, addresses, ask};
use crate::survey::Survey;

#[derive(Debug, Serialize)]
pub(crate) struct ShardRow {
    pub(crate) id: String,
    pub(crate) primary: Option<String>,
    pub(crate) slot_count: usize,
    /// Ranges, such as `0-99,200`.
    pub(crate) slots: String,
    /// `None` without a primary.
    pub(crate) keys: Option<u64>,
}

impl Status {
    /// If `survey` is that of a shard, adds all other shards.
    pub(crate) async fn add_shards(&mut self, survey: &Survey, deployment: &Deployment) {
        let Some(address) = survey.shard_node() else {
            return;
        };
        // The survey's problems explain a node that does not answer.
        let Ok(first) = ask(&deployment.dialer, address).await else {
            return;
        };
        let (own, is_restored) = (
            first.shard,
            first
                .record
                .as_ref()
                .is_some_and(|record| record.restored_from.is_some()),
        );
        let Some(mut roster) = Roster::of(first).ok().filter(|_| !is_restored) else {
            let next = if is_restored {
                "Run `idemctl shards adopt`."
            } else {
                "Run `idemctl shards create`, `add` or `adopt`."
            };
            let cause = "This shard belongs to no deployment, so it replies CLUSTERDOWN.";
            return self.add_problems([problem(Critical, "no-slots", cause, next)]);
        };
        roster.refresh(deployment).await;
        let others = roster
            .layout
            .current()
            .filter(|(id, _)| *id != own)
            .map(async |(id, entry)| {
                let mut shard = deployment.of_shard(addresses(entry));
                // An empty shard can have the address of a dead one.
                let is_own = |survey: &Survey| {
                    survey
                        .answering()
                        .any(|(_, info)| info.is("shard_id", &id.to_string()))
                };
                let survey = shard.survey().await.ok().filter(is_own)?;
                Some(Status::of(&survey, &shard.arguments(&survey)))
            });
        for other in join_all(others).await.into_iter().flatten() {
            self.nodes.extend(other.nodes);
            self.add_problems(other.problems);
            if let (Some(sum), Some(more)) = (&mut self.operations, other.operations) {
                sum.records += more.records;
                sum.pending += more.pending;
                sum.abandoned += more.abandoned;
                sum.nearest_deadline_ms = sum
                    .nearest_deadline_ms
                    .into_iter()
                    .chain(more.nearest_deadline_ms)
                    .min();
            }
        }
        // The answers come from different moments, so a move between two of them can look like a wrong owner.
        for _ in 0..3 {
            if !ownership_problems(&roster).is_empty() {
                roster.refresh(deployment).await;
            }
        }
        self.add_problems(
            ownership_problems(&roster)
                .into_iter()
                .chain(shard_problems(&roster)),
        );
        let mut rows = Vec::from_iter(
            roster
                .shards
                .iter()
                .map(|(id, state)| (id, state, roster.layout.slots.slots_of(*id))),
        );
        rows.sort_by_key(|(_, _, slots)| slots.iter().next().unwrap_or(u16::MAX));
        self.shards
            .extend(rows.into_iter().map(|(id, state, slots)| ShardRow {
                id: id.to_string(),
                primary: state.as_ref().ok().map(|state| state.dialed.clone()),
                slot_count: slots.len(),
                slots: slots.to_string(),
                keys: state.as_ref().ok().map(|state| state.keys),
            }));
    }
}

fn ownership_problems(roster: &Roster) -> Vec<Problem> {
    let (mut covered, mut twice) = (SlotSet::default(), SlotSet::default());
    for state in roster.answering() {
        twice = twice.with(&covered.within(&state.owned()));
        covered = covered.with(&state.owned());
    }
    // Other problems explain the slots of a shard that is down, and those of a hand-over.
    let given = roster
        .answering()
        .filter_map(|state| state.record.as_ref()?.move_at(&[Step::Given]));
    let down = roster
        .shards
        .iter()
        .filter(|(_, state)| state.is_err())
        .map(|(id, _)| roster.layout.slots.slots_of(*id));
    let explained = given
        .map(|open| open.slots.clone())
        .chain(down)
        .fold(covered, |all, slots| all.with(&slots));
    let next =
        "A shard may run on an old copy of its directory. See \"A shard has lost its slots\" in runbook.md.";
    let found = [
        ("two-owners", "two owners", twice),
        ("no-owner", "no owner", explained.complement()),
    ];
    let found = found.into_iter().filter(|(.., slots)| !slots.is_empty());
    found
        .map(|(kind, words, slots)| problem(Critical, kind, format!("The slots {slots} have {words}."), next))
        .collect()
}

fn shard_problems(roster: &Roster) -> Vec<Problem> {
    let mut problems = Vec::new();
    for (id, state) in &roster.shards {
        let state = match state {
            Ok(state) => state,
            Err(reason) => {
                let slots = roster.layout.slots.slots_of(*id).len() as u64;
                let cause = format!(
                    "The shard {id} has {} and no primary: {reason}.",
                    counted(slots, "slot")
                );
                let next = "Start its nodes. If it is lost for good, see \"A shard is lost\" in runbook.md.";
                problems.push(problem(
                    if slots > 0 { Critical } else { Warning },
                    "shard-down",
                    cause,
                    next,
                ));
                continue;
            }
        };
        let silent = roster
            .answering()
            .filter_map(|other| state.silent.get(&other.shard.to_string()));
        problems.extend(silent.map(|reason| {
            let cause = format!("{} gets no hints from {reason}.", state.dialed);
            problem(
                Warning,
                "no-hints",
                cause,
                "Check the peer port, cluster-secret-file and the certificates.",
            )
        }));
        problems.extend(
            state
                .record
                .as_ref()
                .and_then(|record| record.open.as_ref())
                .map(|open| {
                    let cause = format!(
                        "The shard {id} is at `{}` in the move of the slots {}.",
                        open.step.name(),
                        open.slots
                    );
                    let is_stuck =
                        open.step == Step::Given && state.silent.contains_key(&open.partner.to_string());
                    let next = format!(
                        "The move ends by itself while the shard {} is in reach.",
                        open.partner
                    );
                    problem(if is_stuck { Critical } else { Notice }, "moving", cause, &next)
                }),
        );
    }
    problems
}
