//! The part of a node that the model plays: its log, its links and its replies.

use idem_cluster::register::Register;

use super::log::{FIRST_WRITE, Log};
use super::product::{Cache, Call, Outcome, Product, Role, node_id};
use super::state::{Bounds, NODES, NodeSet, Proposal, RegisterId, RulesId, State, Switch, Violation};

pub(crate) struct Model {
    pub(crate) bounds: Bounds,
    pub(crate) switch: Option<Switch>,
    pub(crate) product: Product,
    /// Earlier registers that any node may still learn. Only a random walk has them.
    pub(crate) past_registers: Vec<RegisterId>,
    pub(crate) recoveries: Cache<bool>,
}

impl Model {
    pub(crate) fn new(bounds: Bounds, switch: Option<Switch>) -> Model {
        let broken_rule = match switch {
            Some(Switch::Rules(broken_rule)) => Some(broken_rule),
            _ => None,
        };
        Model {
            bounds,
            switch,
            product: Product::new(broken_rule),
            past_registers: Vec::new(),
            recoveries: Cache::new(),
        }
    }

    pub(crate) fn has(&self, switch: Switch) -> bool {
        self.switch == Some(switch)
    }

    /// Node 0 is the primary of epoch 1, and all members have acknowledged its EpochStart.
    pub(crate) fn first_state(&mut self) -> State {
        let Bounds {
            nodes,
            minimum,
            budget,
            ..
        } = self.bounds;
        let members = if self.bounds.begins_alone { 1 } else { nodes };
        let register = self.product.intern_register(Register {
            version: 1,
            epoch: 1,
            primary: node_id(0),
            members: (0..members).map(node_id).collect(),
            minimum,
        });
        let existing = NodeSet((1 << nodes) - 1);
        let mut state = State {
            existing,
            running: existing,
            register,
            budget,
            ..State::default()
        };
        for (index, node) in state.nodes.iter_mut().enumerate() {
            node.rules = self.product.empty_node(index);
        }
        self.learn(&mut state, 0, register);
        self.sync(&mut state, 0);
        (1..members).for_each(|replica| self.catch_up(&mut state, 0, replica));
        state
    }

    pub(crate) fn role(&self, state: &State, node: usize) -> Role {
        self.product.role(state.nodes[node].rules)
    }

    /// Calls the node's rules, and then sends the replies that they allow.
    pub(crate) fn call(&mut self, state: &mut State, node: usize, call: Call) -> Outcome {
        let outcome = self.product.call(state.nodes[node].rules, call);
        state.nodes[node].rules = outcome.rules;
        let role = self.product.role(outcome.rules);
        let log = state.nodes[node].log;
        acknowledge_writes(state, log.prefix(role.committed), role.epoch);
        if role.committed > 0
            && (role.committed_read_index >= role.read_index || self.has(Switch::ReadWithoutIndex))
            && let Some(required) = state.nodes[node].read.take()
            && !log.starts_with(state.acknowledged.prefix(required))
        {
            state.violation = Some(Violation::StaleRead);
        }
        outcome
    }

    pub(crate) fn learn(&mut self, state: &mut State, node: usize, register: RegisterId) {
        if !self.call(state, node, Call::Learn(register)).is_new_epoch {
            return;
        }
        let role = self.role(state, node);
        let own = &mut state.nodes[node];
        (own.read, own.acks) = (None, [0; NODES]);
        if role.is_primary {
            if own.log.last_epoch().0 != role.epoch {
                own.log.push(role.epoch);
            }
            let end = own.log.len();
            self.call(state, node, Call::BeginEpoch { end });
        }
    }

    /// The node restarts with its synced records and with `epoch`.
    pub(crate) fn crash(&mut self, state: &mut State, node: usize, epoch: u8) {
        let own = &mut state.nodes[node];
        (own.log, own.read, own.acks) = (own.log.prefix(own.synced), None, [0; NODES]);
        let epoch = if self.has(Switch::ForgetEpochInCrash) {
            own.log.last_epoch().0
        } else {
            epoch
        };
        self.call(state, node, Call::Restart { epoch });
    }

    pub(crate) fn sync(&mut self, state: &mut State, node: usize) {
        let lsn = state.nodes[node].log.len();
        state.nodes[node].synced = lsn;
        if self.role(state, node).is_primary {
            self.call(
                state,
                node,
                Call::Acknowledge {
                    node,
                    lsn,
                    read_index: 0,
                },
            );
        } else {
            self.send_ack(state, node);
        }
    }

    /// A replica acknowledges its whole log, if that is a prefix of its primary's log.
    pub(crate) fn send_ack(&mut self, state: &mut State, replica: usize) {
        let log = state.nodes[replica].log;
        if let Some(primary) = self.role(state, replica).follows.map(usize::from)
            && self.follows(state, primary, state.nodes[replica].rules)
            && self.product.common_prefix(log, state.nodes[primary].log) == log.len()
        {
            state.nodes[primary].acks[replica] = log.len();
        }
    }

    pub(crate) fn receive_ack(&mut self, state: &mut State, primary: usize, node: usize) {
        let lsn = state.nodes[primary].acks[node];
        self.call(
            state,
            primary,
            Call::Acknowledge {
                node,
                lsn,
                read_index: 0,
            },
        );
    }

    /// Whether the fence of `replica` admits the acting primary `primary`.
    pub(crate) fn follows(&self, state: &State, primary: usize, replica: RulesId) -> bool {
        let (source, target) = (self.role(state, primary), self.product.role(replica));
        source.is_primary && target.epoch == source.epoch && target.follows == Some(primary as u8)
    }

    /// The replica learns the primary's register, if its fence then admits that primary.
    pub(crate) fn enter_epoch(&mut self, state: &mut State, primary: usize, replica: usize) -> bool {
        if self.has(Switch::FollowOlderEpoch) && !self.role(state, replica).is_primary {
            self.call(state, replica, Call::Restart { epoch: 0 });
        }
        let register = self.role(state, primary).register;
        let informed = self
            .product
            .call(state.nodes[replica].rules, Call::Learn(register))
            .rules;
        let is_admitted = self.follows(state, primary, informed);
        if is_admitted {
            self.learn(state, replica, register);
        }
        is_admitted
    }

    /// One step of a link: the handshake with its truncation, or one record. Returns false if no step is possible.
    pub(crate) fn stream(&mut self, state: &mut State, primary: usize, replica: usize) -> bool {
        let was_following = self.follows(state, primary, state.nodes[replica].rules);
        if !was_following && !self.enter_epoch(state, primary, replica) {
            return false;
        }
        let source = state.nodes[primary].log;
        let target = &mut state.nodes[replica];
        let shared = self.product.common_prefix(target.log, source);
        if shared < target.log.len() {
            let retained = if self.has(Switch::DeleteLogBeforeCopy) {
                0
            } else {
                shared
            };
            (target.log, target.synced) = (target.log.prefix(retained), target.synced.min(retained));
        } else if was_following {
            if shared == source.len() {
                return false;
            }
            target.log.push(source.get(shared));
        }
        true
    }

    pub(crate) fn catch_up(&mut self, state: &mut State, primary: usize, replica: usize) {
        while self.stream(state, primary, replica) {}
        self.sync(state, replica);
        self.receive_ack(state, primary, replica);
    }

    /// The proposal in `slot` reaches the register. It stays in the network, which can repeat it.
    pub(crate) fn deliver(&mut self, state: &mut State, slot: usize) {
        let Proposal { base, mut next } = state.proposals[slot];
        if self.has(Switch::CompareWithoutVersion) {
            let (base, current) = (self.product.register(base), self.product.register(state.register));
            if (base.epoch, &base.members) == (current.epoch, &current.members) {
                next = self.rebase(state, next, 0);
            }
        }
        state.register = self.product.compare_and_set(state.register, next);
    }

    /// Makes an outdated proposal pass the comparison.
    pub(crate) fn rebase(&mut self, state: &State, proposal: RegisterId, new_epochs: u64) -> RegisterId {
        let current = self.product.register(state.register);
        self.product.intern_register(Register {
            version: current.version + 1,
            epoch: current.epoch + new_epochs,
            ..self.product.register(proposal).clone()
        })
    }

    /// Drops the proposals that the register rejects, and sorts the rest, so that equivalent states are equal.
    pub(crate) fn normalize(&mut self, state: &mut State) {
        for proposal in &mut state.proposals {
            if proposal.next != 0
                && !self.has(Switch::CompareWithoutVersion)
                && self.product.compare_and_set(state.register, proposal.next) == state.register
            {
                *proposal = Proposal::default();
            }
        }
        if state.proposals[0].next < state.proposals[1].next {
            state.proposals.swap(0, 1);
        }
    }
}

/// Clients receive the replies to all writes in `committed`.
fn acknowledge_writes(state: &mut State, committed: Log, epoch: u8) {
    let mut len = committed.len();
    while len > 0 && committed.get(len - 1) < FIRST_WRITE {
        len -= 1;
    }
    for index in 0..len {
        if index == state.acknowledged.len() {
            state.acknowledged.push(committed.get(index));
            state.acknowledged_in.push(epoch);
        } else if state.acknowledged.get(index) != committed.get(index) {
            state.violation = Some(Violation::Fork);
        } else if epoch < state.acknowledged_in.get(index) {
            state.acknowledged_in.set(index, epoch);
        }
    }
}
