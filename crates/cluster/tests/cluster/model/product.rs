//! All calls of the code under test. Values are interned and results are cached, so a state holds only numbers.

use std::collections::HashMap;

use idem_cluster::failover::{BrokenRule, Rules};
use idem_cluster::register::Register;
use idem_link::Progress;
use idem_link::history::common_prefix;
use idem_protocol::{Lsn, NodeId};

use super::log::Log;
use super::state::{NODES, NodeSet, RegisterId, RulesId, mix};

const CACHE_BITS: u32 = 17;

/// The answers of one [`Rules`] value.
#[derive(Clone, Copy)]
pub(crate) struct Role {
    pub(crate) epoch: u8,
    pub(crate) is_primary: bool,
    pub(crate) follows: Option<u8>,
    pub(crate) register: RegisterId,
    pub(crate) joining: NodeSet,
    pub(crate) acknowledged: [u8; NODES],
    /// The newest read index that the node has begun.
    pub(crate) read_index: u8,
    pub(crate) committed: u8,
    pub(crate) committed_read_index: u8,
}

/// A call that changes [`Rules`] or returns a proposal.
#[derive(Clone, Copy)]
pub(crate) enum Call {
    Learn(RegisterId),
    BeginEpoch { end: u8 },
    Acknowledge { node: usize, lsn: u8, read_index: u8 },
    Forget(usize),
    Add(usize),
    Remove(usize),
    Promote { register: RegisterId, drop_old: bool },
    Restart { epoch: u8 },
}

/// The result of a [`Call`].
#[derive(Clone, Copy, Default)]
pub(crate) struct Outcome {
    pub(crate) rules: RulesId,
    pub(crate) proposal: Option<RegisterId>,
    pub(crate) is_new_epoch: bool,
}

/// A direct-mapped cache. A collision only repeats a computation.
pub(crate) struct Cache<V>(Vec<Option<(u64, u64, V)>>);

impl<V: Copy> Cache<V> {
    pub(crate) fn new() -> Self {
        Cache(vec![None; 1 << CACHE_BITS])
    }

    fn slot(left: u64, right: u64) -> usize {
        (mix(mix(1, left), right) >> (64 - CACHE_BITS)) as usize
    }

    pub(crate) fn get(&self, left: u64, right: u64) -> Option<V> {
        match self.0[Self::slot(left, right)] {
            Some(entry) if entry.0 == left && entry.1 == right => Some(entry.2),
            _ => None,
        }
    }

    pub(crate) fn put(&mut self, left: u64, right: u64, value: V) -> V {
        self.0[Self::slot(left, right)] = Some((left, right, value));
        value
    }
}

pub(crate) struct Product {
    broken_rule: Option<BrokenRule>,
    rules: Vec<Rules>,
    roles: Vec<Role>,
    rules_ids: HashMap<Rules, RulesId>,
    registers: Vec<(Register, NodeSet)>,
    register_ids: HashMap<Register, RegisterId>,
    calls: Cache<Outcome>,
    changes: Cache<RegisterId>,
    prefixes: Cache<u8>,
}

pub(crate) fn node_id(node: usize) -> NodeId {
    NodeId([node as u8; 16])
}

fn node_set(nodes: impl Iterator<Item = NodeId>) -> NodeSet {
    NodeSet(nodes.fold(0, |set, node| set | 1 << node.0[0]))
}

impl Product {
    pub(crate) fn new(broken_rule: Option<BrokenRule>) -> Product {
        let mut product = Product {
            broken_rule,
            rules: Vec::new(),
            roles: Vec::new(),
            rules_ids: HashMap::new(),
            registers: Vec::new(),
            register_ids: HashMap::new(),
            calls: Cache::new(),
            changes: Cache::new(),
            prefixes: Cache::new(),
        };
        assert_eq!(product.intern_register(Register::default()), 0);
        product
    }

    pub(crate) fn role(&self, rules: RulesId) -> Role {
        self.roles[rules as usize]
    }

    pub(crate) fn register(&self, id: RegisterId) -> &Register {
        &self.registers[id as usize].0
    }

    pub(crate) fn members(&self, id: RegisterId) -> NodeSet {
        self.registers[id as usize].1
    }

    pub(crate) fn primary(&self, id: RegisterId) -> usize {
        self.register(id).primary.0[0].into()
    }

    pub(crate) fn intern_register(&mut self, register: Register) -> RegisterId {
        *self.register_ids.entry(register).or_insert_with_key(|register| {
            self.registers
                .push((register.clone(), node_set(register.members.iter().copied())));
            (self.registers.len() - 1)
                .try_into()
                .expect("the bounds allow few registers")
        })
    }

    pub(crate) fn empty_node(&mut self, node: usize) -> RulesId {
        self.intern(self.start(node_id(node), 0))
    }

    fn start(&self, node: NodeId, epoch: u64) -> Rules {
        Rules::new(node, epoch).with_broken_rule(self.broken_rule)
    }

    /// Reduces a replica's register to its fence. The search makes failover proposals from the current register, because
    /// no other proposal can succeed. The rest would only multiply the states.
    fn reduce(&self, rules: &Rules) -> Rules {
        let mut reduced = self.start(rules.id(), rules.epoch());
        if let Some(fence) = rules.fence() {
            let register = Register {
                version: 1,
                epoch: fence.epoch,
                primary: fence.primary,
                ..Register::default()
            };
            let _ = reduced.learn(&register, true);
        }
        assert_eq!(
            (reduced.fence(), reduced.committed()),
            (rules.fence(), rules.committed())
        );
        reduced
    }

    fn intern(&mut self, rules: Rules) -> RulesId {
        let rules = if rules.is_primary() {
            rules
        } else {
            self.reduce(&rules)
        };
        if let Some(id) = self.rules_ids.get(&rules) {
            return *id;
        }
        let (id, register) = (
            self.rules.len() as RulesId,
            self.intern_register(rules.register().clone()),
        );
        self.roles.push(Role {
            epoch: rules.epoch() as u8,
            is_primary: rules.is_primary(),
            follows: rules.fence().map(|fence| fence.primary.0[0]),
            register,
            joining: node_set(rules.joining()),
            acknowledged: std::array::from_fn(|node| rules.acknowledged(node_id(node)).lsn.get() as u8),
            read_index: rules.acknowledged(rules.id()).read_index as u8,
            committed: rules.committed().lsn.get() as u8,
            committed_read_index: rules.committed().read_index as u8,
        });
        self.rules.push(rules.clone());
        self.rules_ids.insert(rules, id);
        id
    }

    pub(crate) fn call(&mut self, rules: RulesId, call: Call) -> Outcome {
        let (kind, argument) = match call {
            Call::Learn(register) => (0, register as u64),
            Call::BeginEpoch { end } => (1, end as u64),
            Call::Acknowledge {
                node,
                lsn,
                read_index,
            } => (2, (node as u64) << 16 | (lsn as u64) << 8 | read_index as u64),
            Call::Forget(node) => (3, node as u64),
            Call::Add(node) => (4, node as u64),
            Call::Remove(node) => (5, node as u64),
            Call::Promote { register, drop_old } => (6, (register as u64) << 1 | drop_old as u64),
            Call::Restart { epoch } => (7, epoch as u64),
        };
        let key = argument << 3 | kind;
        if let Some(outcome) = self.calls.get(rules.into(), key) {
            return outcome;
        }
        let outcome = self.compute(self.rules[rules as usize].clone(), call);
        self.calls.put(rules.into(), key, outcome)
    }

    fn compute(&mut self, mut rules: Rules, call: Call) -> Outcome {
        let (mut proposal, mut is_new_epoch) = (None, false);
        match call {
            Call::Learn(register) => is_new_epoch = rules.learn(self.register(register), true),
            Call::BeginEpoch { end } => rules.begin_epoch(Lsn::new(end.into())),
            Call::Acknowledge {
                node,
                lsn,
                read_index,
            } => {
                rules.acknowledge(
                    node_id(node),
                    Progress {
                        lsn: Lsn::new(lsn.into()),
                        read_index: read_index.into(),
                    },
                );
            }
            Call::Forget(node) => rules.forget(node_id(node)),
            Call::Add(node) => proposal = rules.propose_addition(node_id(node)),
            Call::Remove(node) => proposal = rules.propose_removal(node_id(node)),
            Call::Promote { register, drop_old } => {
                let mut candidate = self.start(rules.id(), rules.epoch());
                let _ = candidate.learn(self.register(register), false);
                proposal = candidate.propose_primary(rules.id(), drop_old);
            }
            Call::Restart { epoch } => rules = self.start(rules.id(), epoch.into()),
        }
        Outcome {
            rules: self.intern(rules),
            proposal: proposal.map(|register| self.intern_register(register)),
            is_new_epoch,
        }
    }

    /// The register after it has received `proposal`.
    pub(crate) fn compare_and_set(&mut self, current: RegisterId, proposal: RegisterId) -> RegisterId {
        if let Some(next) = self.changes.get(current.into(), proposal.into()) {
            return next;
        }
        let mut register = self.register(current).clone();
        let proposed = self.register(proposal);
        if proposed.version == register.version + 1 {
            // Only the version counts here. The register's other checks would hide a missing rule.
            register.clone_from(proposed);
        }
        let next = self.intern_register(register);
        self.changes.put(current.into(), proposal.into(), next)
    }

    pub(crate) fn common_prefix(&mut self, replica: Log, primary: Log) -> u8 {
        if let Some(len) = self.prefixes.get(replica.0, primary.0) {
            return len;
        }
        let shared = common_prefix(&replica.hello(), &primary.hello()).unwrap_or_default();
        self.prefixes.put(replica.0, primary.0, shared.get() as u8)
    }
}
