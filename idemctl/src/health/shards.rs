//! The status of a whole deployment: that of each shard, and the check that each slot has exactly one owner.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use idem_protocol::shard::{MoveStep, ShardId, SlotSet};
use idem_tool_client::deployment::Deployment;
use idem_tool_client::dialer::describe;
use idem_tool_client::survey::{FailureKind, Survey, Unreachable};

use super::Severity::{Critical, Notice, Warning};
use super::problem::{Kind, problem};
use super::problems::of_failure;
use super::{NodeRow, Problem, Role, ShardRow, Status, differences};
use crate::horizon::Horizon;
use crate::output::{counted, shell_word, word};
use crate::shards::{Roster, addresses, ask};
use crate::suggest::{Commands, Rights};

/// A sign of life from a shard. Such a shard must not get the advice to adopt its slots.
enum Sighting<'a> {
    /// A node runs at one of the shard's addresses.
    Running,
    /// A node runs at this address of ADDR, which the other shards do not know.
    At(&'a str),
}

impl Status {
    /// The status of the whole deployment. Also returns the surveys of the other shards.
    pub(crate) async fn gather(survey: &Survey, deployment: &Deployment) -> (Status, Vec<Survey>) {
        let mut status = Status::of(survey, Commands::of(deployment, survey));
        let others = status.add_shards(survey, deployment).await;
        status.add_problems(differences::between_nodes(&Vec::from_iter(
            [survey].into_iter().chain(&others),
        )));
        (status, others)
    }

    /// If `survey` is that of a shard, adds all other shards. Returns their surveys.
    async fn add_shards(&mut self, survey: &Survey, deployment: &Deployment) -> Vec<Survey> {
        let Some(address) = survey.shard_node() else {
            return Vec::new();
        };
        let (own, mut roster) = match find_roster(deployment, address).await {
            Ok(found) => found,
            Err(problem) => {
                self.add_problems([problem]);
                return Vec::new();
            }
        };
        roster.refresh(deployment).await;
        self.locate_problems();
        let others = roster.layout.current().filter(|(id, _)| *id != own);
        let surveys = join_all(others.map(async |(id, entry)| {
            let mut shard = deployment.of_shard(addresses(entry));
            // An empty shard can have the address of a dead one.
            let is_own = |survey: &Survey| survey.answering().any(|(_, info)| info.shard_id == Some(id));
            let survey = shard.survey().await.and_then(|survey| match is_own(&survey) {
                true => Ok((Status::of(&survey, Commands::of(&shard, &survey)), survey)),
                false => Err(Unreachable(Vec::new())),
            });
            (id, addresses(entry), survey)
        }));
        let mut others = Vec::new();
        let mut sightings = BTreeMap::new();
        for (id, addresses, outcome) in surveys.await {
            // ADDR can name a node of this shard that does not answer. Its problem belongs here.
            self.nodes
                .retain(|node| node.role != Role::Unknown || !addresses.contains(&node.address));
            self.ignore(|problem| {
                problem.kind == Kind::Down && problem.nodes.iter().all(|node| addresses.contains(node))
            });
            match outcome {
                Ok((other, survey)) => {
                    self.absorb(other);
                    sightings.insert(id, Sighting::Running);
                    others.push(survey);
                }
                Err(unreachable) => {
                    if unreachable.has(FailureKind::Unverified) || unreachable.has(FailureKind::AtMaxclients)
                    {
                        sightings.insert(id, Sighting::Running);
                    }
                    self.absorb_unreachable(addresses, &unreachable);
                }
            }
        }
        for named in survey.other_shards.iter().filter_map(Survey::shard_node) {
            match find_roster(deployment, named).await {
                Ok((id, _)) => _ = sightings.entry(id).or_insert(Sighting::At(named)),
                Err(problem) => self.add_problems([problem.on(vec![named.to_owned()])]),
            }
        }
        // The answers come from different moments, so a move between two of them can look like a wrong owner.
        for _ in 0..3 {
            if !ownership_problems(&roster).is_empty() {
                roster.refresh(deployment).await;
            }
        }
        self.add_problems(ownership_problems(&roster).into_iter().chain(shard_problems(
            &roster,
            &sightings,
            &Commands::of(&deployment.of_shard(vec![address.to_owned()]), survey),
        )));
        self.shards
            .extend(roster.rows().into_iter().map(|(id, state, slots)| ShardRow {
                id: id.to_string(),
                primary: state.map(|state| state.dialed.clone()),
                slot_count: slots.len(),
                slots: slots.to_string(),
                keys: state.map(|state| state.keys),
            }));
        others
    }

    /// Adds the nodes of a shard that does not answer. [`shard_problems`] explains those that are down.
    fn absorb_unreachable(&mut self, addresses: Vec<String>, unreachable: &Unreachable) {
        for address in addresses {
            let failure = unreachable.0.iter().find(|(failed, _)| *failed == address);
            let problem =
                failure.map(|(_, failure)| of_failure(failure, false, false).on(vec![address.clone()]));
            let problem = problem.filter(|problem| problem.kind != Kind::Down);
            self.nodes.push(NodeRow {
                address,
                state: word(problem.as_ref().map_or(Kind::ShardDown, |problem| problem.kind)),
                ..NodeRow::default()
            });
            self.add_problems(problem);
        }
    }

    /// Names the shard in each problem that names no node.
    fn locate_problems(&mut self) {
        let place = self
            .primary
            .as_ref()
            .or(self.nodes.first().map(|node| &node.address));
        for problem in self
            .problems
            .iter_mut()
            .filter(|problem| problem.nodes.is_empty())
        {
            problem.cause += &place
                .map(|place| format!(" This is the shard at {place}."))
                .unwrap_or_default();
        }
    }

    pub(super) fn absorb(&mut self, mut other: Status) {
        other.locate_problems();
        self.nodes.extend(other.nodes);
        self.add_problems(other.problems);
        super::prefixes::add_shard(&mut self.prefixes, other.prefixes);
        let horizons = self.horizon.take().into_iter().chain(other.horizon);
        self.horizon = horizons.min_by_key(|horizon| horizon.age_ms);
        let horizons = self.horizon_to_explain.take().into_iter();
        self.horizon_to_explain = Horizon::to_explain(horizons.chain(other.horizon_to_explain));
        // A sum without this shard's figures would look complete.
        if other.primary.is_some() && other.operations.is_none() {
            self.operations = None;
        }
        if let (Some(sum), Some(more)) = (&mut self.operations, other.operations) {
            sum.records += more.records;
            sum.pending += more.pending;
            sum.abandoned += more.abandoned;
            sum.forgotten += more.forgotten;
            sum.sliding += more.sliding;
            sum.released += more.released;
            sum.nearest_deadline_ms = sum
                .nearest_deadline_ms
                .into_iter()
                .chain(more.nearest_deadline_ms)
                .min();
        }
    }
}

/// The shard at `address` and its deployment, or the reason why that shard cannot speak for a deployment.
async fn find_roster(deployment: &Deployment, address: &str) -> Result<(ShardId, Roster), Problem> {
    let first = ask(deployment, address).await.map_err(|error| {
        let cause = format!("{address} does not list the other shards: {}.", describe(&error));
        problem(
            Warning,
            Kind::ShardsUnknown,
            cause,
            "The user needs the rule `+shards|state`.",
        )
    })?;
    let own = first.shard;
    let outside = "This shard belongs to no deployment, so it replies CLUSTERDOWN.";
    let (kind, cause, next) = match &first.record {
        None => (
            Kind::NoSlots,
            outside,
            "Run `idemctl shards create`, `add` or `adopt`.",
        ),
        Some(record) if record.restored_from.is_some() => {
            (Kind::NoSlots, outside, "Run `idemctl shards adopt`.")
        }
        Some(record) if record.layout.successor(own).is_some() => (
            Kind::Replaced,
            "Another shard has replaced this one.",
            "Stop its nodes. `walctl merge` copies the records that only they have. See undo-a-deletion.md.",
        ),
        Some(record) if record.layout.current().all(|(id, _)| id != own) => (
            Kind::Removed,
            "This shard was removed from its deployment.",
            "Stop its nodes, and give clients and idemctl the address of another shard.",
        ),
        Some(_) => return Ok((own, Roster::of(first).expect("the shard has a record"))),
    };
    Err(problem(Critical, kind, cause, next))
}

fn ownership_problems(roster: &Roster) -> Vec<Problem> {
    let mut covered = SlotSet::default();
    let mut twice = SlotSet::default();
    for state in roster.answering() {
        twice = twice.with(&covered.within(&state.owned()));
        covered = covered.with(&state.owned());
    }
    // Other problems explain the slots of a shard that is down, and those of a hand-over.
    let given = roster
        .answering()
        .filter_map(|state| state.record.as_ref()?.move_at(&[MoveStep::Given]));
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
        (Kind::TwoOwners, "two owners", twice),
        (Kind::NoOwner, "no owner", explained.complement()),
    ];
    let found = found.into_iter().filter(|(.., slots)| !slots.is_empty());
    found
        .map(|(kind, words, slots)| problem(Critical, kind, format!("The slots {slots} have {words}."), next))
        .collect()
}

/// `commands` are those for a living shard.
fn shard_problems(
    roster: &Roster,
    sightings: &BTreeMap<ShardId, Sighting<'_>>,
    commands: &Commands,
) -> Vec<Problem> {
    let mut problems = Vec::new();
    for (id, state) in &roster.shards {
        let state = match state {
            Ok(state) => state,
            // The shard's survey reports this.
            Err(reason) if reason.unreachable.is_some() => continue,
            Err(reason) => {
                let slots = roster.layout.slots.slots_of(*id).len() as u64;
                let cause = format!(
                    "The shard {id} has {} and no primary: {reason}.",
                    counted(slots, "slot")
                );
                let (next, new) = match (sightings.get(id), slots) {
                    _ if roster.layout.successor(*id).is_some() => (
                        "Its adoption was interrupted. Repeat `idemctl shards adopt`.",
                        None,
                    ),
                    (Some(Sighting::Running), _) => ("Fix the problems of its nodes.", None),
                    (Some(Sighting::At(new)), _) => (
                        "It runs at a new address. Tell the other shards with `idemctl shards add`.",
                        Some(*new),
                    ),
                    (None, 0) => (
                        "Start its nodes. If it runs at a new address, run `idemctl shards add`. Otherwise run `idemctl shards remove`.",
                        Some("NEW"),
                    ),
                    (None, _) => (
                        "Start its nodes. If it runs at a new address, run `idemctl shards add`, which loses nothing. Only if its data is lost, `walctl restore` its backup, and run `idemctl shards adopt`. See \"A shard is lost\" in runbook.md.",
                        Some("NEW"),
                    ),
                };
                let mut down = problem(
                    if slots > 0 { Critical } else { Warning },
                    Kind::ShardDown,
                    cause,
                    next,
                );
                let arguments = commands.arguments(Rights::Administer);
                down.commands.extend(
                    new.map(|new| format!("idemctl shards add {} --to {arguments}", shell_word(new))),
                );
                problems.push(down);
                continue;
            }
        };
        let unreachable = roster
            .answering()
            .filter_map(|other| state.unreachable.get(&other.shard.to_string()));
        problems.extend(unreachable.map(|reason| {
            let cause = format!("{} has no link to {reason}.", state.dialed);
            problem(
                Warning,
                Kind::ShardLink,
                cause,
                "Check the peer port, cluster-secret-file and the certificates. After a change of address, run `idemctl shards add`.",
            )
        }));
        // The problem `no-owner` explains the move of an old copy.
        let is_old_copy = state
            .record
            .as_ref()
            .is_some_and(|record| !record.forgotten().is_empty());
        problems.extend(state.open_move().filter(|_| !is_old_copy).map(|open| {
            let step = open.step.name();
            let partner = open.partner;
            let cause = format!(
                "The shard {id} is at `{step}` in the move of the slots {}.",
                open.slots
            );
            let is_in_reach = roster.answering().any(|other| other.shard == partner)
                && !state.unreachable.contains_key(&partner.to_string());
            let next = match open.step {
                MoveStep::Cleaning => "The move ends by itself while the shard has disk space.".to_owned(),
                _ => format!("The move ends by itself while the shard {partner} is in reach."),
            };
            let is_stuck = open.step == MoveStep::Given && !is_in_reach;
            problem(
                if is_stuck { Critical } else { Notice },
                Kind::Moving,
                cause,
                &next,
            )
        }));
    }
    problems
}
