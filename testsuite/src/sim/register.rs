//! A model of Raft: a linearizable register whose leader needs a majority.
//!
//! A proposal reaches the leader directly or through the third node. It can be lost, delayed and repeated, and it
//! outlives its sender.

use idem_cluster::register::{Register, Topology};
use idem_protocol::NodeId;

use super::env::{Actor, Env};
use super::machine::Machine;
use super::mix::{MACHINES, name};
use super::network::Packet;
use super::rule::Rule;

const HEARTBEAT_MS: u64 = 100;

#[derive(Default)]
pub(super) struct Raft {
    leader: Option<usize>,
    election_at: u64,
    heartbeat_at: u64,
    /// Proposals and their arrival times.
    proposals: Vec<(u64, Register)>,
}

impl Raft {
    pub(super) fn has_leader(&self) -> bool {
        self.leader.is_some()
    }

    /// Whether a proposal that could still succeed is under way.
    pub(super) fn is_changing(&self, env: &Env<'_>) -> bool {
        self.proposals
            .iter()
            .any(|(_, proposal)| proposal.version > env.topology().register.version)
    }

    pub(super) fn propose(
        &mut self,
        env: &mut Env<'_>,
        machines: &[Machine],
        from: usize,
        proposal: Register,
    ) {
        let (noise, now, network) = (env.mix.noise, env.now, &mut env.network);
        let Some(leader) = self.leader else { return };
        let relays = |hop: usize| {
            machines[hop].is_awake(now)
                && network.connects(from, hop, now)
                && network.connects(hop, leader, now)
        };
        if !(0..MACHINES).any(relays) || env.rng.chance(noise.lost_proposal_percent) {
            return;
        }
        if env.rng.chance(noise.repeated_proposal_percent) {
            self.proposals
                .push((env.wake_in(Actor::Register, 1, 6000), proposal.clone()));
        }
        let longest = 3 * env.mix.latency_ms + noise.proposal_delay_ms;
        self.proposals
            .push((env.wake_in(Actor::Register, 1, longest), proposal));
    }

    pub(super) fn step(&mut self, env: &mut Env<'_>, machines: &[Machine]) {
        if env.now >= self.heartbeat_at {
            self.heartbeat_at = env.wake_in(Actor::Register, HEARTBEAT_MS, HEARTBEAT_MS);
        }
        let Some(leader) = self.elect(env, machines) else {
            return;
        };
        let now = env.now;
        for (_, proposal) in self.proposals.extract_if(.., |(at, _)| *at <= now) {
            let mut topology = env.topology().clone();
            let proposal = sabotaged(env, proposal);
            if proposal.version != topology.register.version + 1 {
                continue;
            }
            // The register's checks would hide a missing rule. With all rules, they must never reject a proposal.
            assert!(
                env.without.is_some() || topology.register.accepts(&proposal),
                "{proposal:?} is invalid"
            );
            if topology.voter(proposal.primary).is_some() {
                topology.register = proposal;
                commit(env, topology);
            }
        }
        for (index, machine) in machines.iter().enumerate() {
            if !machine.is_awake(now) || !env.network.connects(leader, index, now) {
                continue;
            }
            let (old, register) = (env.topology().voters[index].id, &env.topology().register);
            let is_acting = |node: &Machine| {
                node.id == register.primary && node.is_awake(now) && node.primary().is_some()
            };
            if old != machine.id {
                if !register.can_replace(old, machines.iter().any(is_acting)) {
                    continue;
                }
                let mut topology = env.topology().clone();
                topology.voters[index].id = machine.id;
                commit(env, topology);
            }
            if machine.topology_index + 1 < env.topologies.len() {
                env.send(leader, index, Packet::Topology(env.topologies.len() - 1));
            }
        }
    }

    fn elect(&mut self, env: &mut Env<'_>, machines: &[Machine]) -> Option<usize> {
        if self
            .leader
            .take_if(|leader| !has_majority(env, machines, *leader))
            .is_some()
        {
            self.election_at = env.now + env.rng.between(300, 1000);
        }
        if self.leader.is_none() && env.now >= self.election_at {
            let first = env.rng.index(MACHINES);
            let leader = (first..MACHINES)
                .chain(0..first)
                .find(|index| has_majority(env, machines, *index))?;
            env.note(format_args!("{} leads Raft", name(machines[leader].id)));
            self.leader = Some(leader);
        }
        self.leader
    }
}

fn has_majority(env: &mut Env<'_>, machines: &[Machine], leader: usize) -> bool {
    let mut votes = |index: usize| {
        machines[index].is_awake(env.now)
            && machines[index].id == env.topology().voters[index].id
            && env.network.connects(leader, index, env.now)
    };
    votes(leader) && (0..MACHINES).filter(|index| votes(*index)).count() > MACHINES / 2
}

fn commit(env: &mut Env<'_>, topology: Topology) {
    let names = |nodes: &mut dyn Iterator<Item = NodeId>| nodes.map(name).collect::<Vec<_>>().join(" ");
    let Register {
        version,
        epoch,
        primary,
        members,
        ..
    } = &topology.register;
    env.note(format_args!(
        "register version {version}: epoch {epoch}, primary {}, members {}, voters {}",
        name(*primary),
        names(&mut members.iter().copied()),
        names(&mut topology.voters.iter().map(|voter| voter.id)),
    ));
    env.topologies.push(topology);
}

/// Lets an outdated proposal pass the comparison, if that rule is switched off.
fn sabotaged(env: &Env<'_>, mut proposal: Register) -> Register {
    let current = &env.topology().register;
    let mut registers = env.topologies.iter().map(|topology| &topology.register);
    let base = registers
        .rfind(|base| base.version < proposal.version)
        .expect("a proposal has a base");
    let passes = if proposal.epoch > base.epoch {
        env.lacks(Rule::CompareFailovers)
    } else {
        env.lacks(Rule::CompareVersions) && base.members == current.members
    };
    if passes && base.epoch == current.epoch {
        proposal.version = current.version + 1;
    }
    proposal
}
