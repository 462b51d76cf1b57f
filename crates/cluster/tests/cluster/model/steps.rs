//! All steps that can follow a state.

use super::log::FIRST_WRITE;
use super::product::Call;
use super::state::{NODES, Proposal, State, Switch};
use super::system::Model;

/// A step and its result. In `text`, `A` and `B` stand for the two nodes.
#[derive(Clone, Copy)]
pub(crate) struct Successor {
    text: &'static str,
    nodes: (usize, usize),
    pub(crate) state: State,
}

impl Successor {
    pub(crate) fn describe(&self) -> String {
        self.text
            .replace('A', &self.nodes.0.to_string())
            .replace('B', &self.nodes.1.to_string())
    }
}

/// Replaces the contents of `steps`. A step may leave the state unchanged.
pub(crate) fn successors(model: &mut Model, state: &State, steps: &mut Vec<Successor>) {
    steps.clear();
    let mut next = Successors {
        model,
        state,
        steps,
        nodes: (0, 0),
    };
    next.of_register();
    for node in 0..NODES {
        next.nodes = (node, node);
        if !state.existing.has(node) {
            continue;
        }
        next.failovers(node);
        if !state.running.has(node) {
            next.add("A restarts", |_, state| state.running.set(node, true));
            continue;
        }
        next.faults(node);
        next.of_node(node);
        if next.model.role(state, node).is_primary {
            next.requests(node);
            for replica in (0..NODES).filter(|replica| *replica != node) {
                next.nodes = (node, replica);
                next.of_link(node, replica);
                next.copies(node, replica);
                next.member_changes(node, replica);
            }
        }
    }
}

struct Successors<'a> {
    model: &'a mut Model,
    state: &'a State,
    steps: &'a mut Vec<Successor>,
    nodes: (usize, usize),
}

impl Successors<'_> {
    fn add<T>(&mut self, text: &'static str, change: impl FnOnce(&mut Model, &mut State) -> T) {
        let mut step = Successor {
            text,
            nodes: self.nodes,
            state: *self.state,
        };
        change(self.model, &mut step.state);
        self.model.normalize(&mut step.state);
        self.steps.push(step);
    }

    fn of_register(&mut self) {
        for (slot, proposal) in self.state.proposals.iter().enumerate() {
            if proposal.next != 0 {
                let product = &self.model.product;
                let (old, new) = (product.members(proposal.base).0, product.members(proposal.next).0);
                self.nodes.0 = (old ^ new).trailing_zeros() as usize;
                let text = if new > old {
                    "the register adds A"
                } else {
                    "the register removes A"
                };
                self.add(text, |model, state| model.deliver(state, slot));
            }
        }
        if self.model.has(Switch::FailoverWithoutCompare) && self.state.failover_base == 0 {
            self.add("a failover reads the register", |_, state| {
                state.failover_base = state.register
            });
        }
    }

    /// The proposal may have been under way for long, so the node need not be running.
    fn failovers(&mut self, node: usize) {
        if self.state.budget.failovers == 0 {
            return;
        }
        let is_blind = self.state.failover_base != 0;
        let register = if is_blind {
            self.state.failover_base
        } else {
            self.state.register
        };
        for (drop_old, text) in [
            (false, "the register promotes A"),
            (true, "the register promotes A and removes the old primary"),
        ] {
            let call = Call::Promote { register, drop_old };
            if let Some(proposal) = self
                .model
                .product
                .call(self.state.nodes[node].rules, call)
                .proposal
            {
                self.add(text, |model, state| {
                    let proposal = if is_blind {
                        model.rebase(state, proposal, 1)
                    } else {
                        proposal
                    };
                    state.register = model.product.compare_and_set(state.register, proposal);
                    state.failover_base = 0;
                    state.budget.failovers -= 1;
                });
            }
        }
    }

    fn faults(&mut self, node: usize) {
        if self.state.budget.crashes > 0 {
            self.add("A crashes", |model, state| {
                state.budget.crashes -= 1;
                state.running.set(node, false);
                model.crash(state, node, model.role(state, node).epoch);
            });
        }
        if self.state.budget.lost_disks > 0 {
            self.add("A loses its disk", |model, state| {
                state.budget.lost_disks -= 1;
                state.nodes[node].synced = 0;
                model.crash(state, node, 0);
                if !model.has(Switch::KeepIdAfterLostDisk) {
                    for set in [&mut state.existing, &mut state.running] {
                        set.set(node, false);
                        set.set(NODES - 1, true);
                    }
                }
            });
        }
    }

    fn of_node(&mut self, node: usize) {
        let (role, own) = (self.model.role(self.state, node), &self.state.nodes[node]);
        let owes_ack = role
            .follows
            .is_some_and(|primary| self.state.nodes[primary as usize].acks[node] < own.synced);
        if own.synced < own.log.len() || owes_ack {
            self.add("A syncs", |model, state| model.sync(state, node));
        }
        if self.model.has(Switch::AckBeforeSync) {
            self.add("A acknowledges", |model, state| model.send_ack(state, node));
        }
        // A replica learns an epoch in the first step of its link.
        let register = self.state.register;
        if role.register != register && (role.is_primary || self.model.product.primary(register) == node) {
            self.add("A learns the register", |model, state| {
                model.learn(state, node, register)
            });
        }
        for index in 0..self.model.past_registers.len() {
            let register = self.model.past_registers[index];
            if self.model.product.register(register).epoch >= u64::from(role.epoch) {
                self.nodes.1 = index + 1;
                self.add("A learns version B", |model, state| {
                    model.learn(state, node, register)
                });
            }
        }
    }

    fn requests(&mut self, node: usize) {
        if self.state.budget.writes > 0 {
            self.add("A appends a write", |_, state| {
                state.budget.writes -= 1;
                state.nodes[node].log.push(FIRST_WRITE + state.budget.writes);
            });
        }
        if self.state.budget.reads > 0 && self.state.nodes[node].read.is_none() {
            self.add("A receives a read", |model, state| {
                state.budget.reads -= 1;
                state.nodes[node].read = Some(state.acknowledged.len());
                let read_index = model.role(state, node).read_index + 1;
                model.call(
                    state,
                    node,
                    Call::Acknowledge {
                        node,
                        lsn: 0,
                        read_index,
                    },
                );
            });
        }
    }

    fn of_link(&mut self, primary: usize, node: usize) {
        let (role, own) = (self.model.role(self.state, primary), &self.state.nodes[primary]);
        if own.acks[node] > role.acknowledged[node] {
            self.add("A receives the ack of B", |model, state| {
                model.receive_ack(state, primary, node)
            });
        }
        if self.state.budget.disconnects > 0 && role.acknowledged[node] > 0 {
            self.add("A loses its link to B", |model, state| {
                state.budget.disconnects -= 1;
                state.nodes[primary].acks[node] = 0;
                model.call(state, primary, Call::Forget(node));
            });
        }
        if !self.state.running.has(node) {
            return;
        }
        let is_following = self
            .model
            .follows(self.state, primary, self.state.nodes[node].rules);
        let text = if is_following {
            "A streams to B"
        } else {
            "B follows A"
        };
        self.add(text, |model, state| model.stream(state, primary, node));
        if is_following && own.read.is_some() {
            let call = Call::Acknowledge {
                node,
                lsn: 0,
                read_index: role.read_index,
            };
            self.add("B confirms the read index of A", |model, state| {
                model.call(state, primary, call)
            });
        }
    }

    fn copies(&mut self, primary: usize, replica: usize) {
        if !self.model.bounds.copies
            || !self.state.running.has(replica)
            || self.model.role(self.state, replica).is_primary
        {
            return;
        }
        self.add("B begins to copy A", |model, state| {
            model.enter_epoch(state, primary, replica)
        });
        let (source, target) = (self.state.nodes[primary].log, self.state.nodes[replica]);
        if (self.model.follows(self.state, primary, target.rules)
            || self.model.has(Switch::InstallOutdatedCopy))
            && self.model.product.common_prefix(target.log, source) < target.log.len()
        {
            for len in source.last_epoch().1..=source.len() {
                self.add("B installs its copy of A", |_, state| {
                    (state.nodes[replica].log, state.nodes[replica].synced) = (source.prefix(len), len);
                });
            }
        }
    }

    fn member_changes(&mut self, primary: usize, node: usize) {
        let role = self.model.role(self.state, primary);
        if role.joining.has(node) {
            self.add("A has no answer about B", |model, state| {
                model.call(state, primary, Call::Add(node))
            });
        }
        if self.state.budget.changes == 0 || self.state.proposals[1].next != 0 {
            return;
        }
        for (call, text) in [
            (Call::Add(node), "A asks to add B"),
            (Call::Remove(node), "A asks to remove B"),
        ] {
            if let Some(next) = self
                .model
                .product
                .call(self.state.nodes[primary].rules, call)
                .proposal
            {
                self.add(text, |model, state| {
                    state.budget.changes -= 1;
                    state.proposals[1] = Proposal {
                        base: role.register,
                        next,
                    };
                    model.call(state, primary, call);
                });
            }
        }
    }
}
