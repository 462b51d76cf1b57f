//! The properties of every state.

use super::log::LAST_WRITE;
use super::product::Call;
use super::state::{Budget, Liveness, NODES, NodeSet, State, Violation};
use super::system::Model;

/// A recovery needs at most one failover, and one change of the register per node.
const RECOVERY_ROUNDS: u64 = 8;

pub(crate) fn check(model: &mut Model, state: &State) -> Option<Violation> {
    if let Some(violation) = state.violation.or_else(|| check_logs(model, state)) {
        return Some(violation);
    }
    let cuts: &[u8] = match model.bounds.liveness {
        Liveness::Unchecked => return None,
        Liveness::Connected => &[0],
        Liveness::OneLinkCut => &[0, 0b011, 0b101, 0b110],
    };
    let healed = State {
        running: state.existing,
        budget: Budget::default(),
        ..*state
    };
    let is_live = cuts
        .iter()
        .all(|cut| recovers(model, healed, NodeSet(*cut), RECOVERY_ROUNDS));
    (!is_live).then_some(Violation::Stuck)
}

fn check_logs(model: &Model, state: &State) -> Option<Violation> {
    let (acknowledged, members) = (state.acknowledged, model.product.members(state.register));
    if acknowledged.len() == 0 {
        return None;
    }
    for (node, own) in state.nodes.iter().enumerate() {
        let role = model.role(state, node);
        let is_missing = |index| {
            role.epoch > state.acknowledged_in.get(index) && own.log.get(index) != acknowledged.get(index)
        };
        if role.is_primary && (0..acknowledged.len()).any(is_missing) {
            return Some(Violation::LostWrite);
        }
        // Without a rule, the search continues until a client would see the damage.
        if model.switch.is_none()
            && members.has(node)
            && state.existing.has(node)
            && !own.log.prefix(own.synced).starts_with(acknowledged)
        {
            return Some(Violation::MemberBehind);
        }
    }
    let is_present = state.nodes.iter().any(|node| node.log.starts_with(acknowledged));
    (!is_present).then_some(Violation::LostWrite)
}

/// Whether a new write succeeds when all messages arrive, except those between the two nodes in `cut`.
fn recovers(model: &mut Model, mut state: State, cut: NodeSet, rounds: u64) -> bool {
    (0..state.proposals.len()).for_each(|slot| model.deliver(&mut state, slot));
    model.normalize(&mut state);
    let (existing, register) = (state.existing, state.register);
    let nodes = || (0..NODES).filter(move |node| existing.has(*node));
    nodes().for_each(|node| model.learn(&mut state, node, register));
    let key = (state.fingerprint(), rounds << 8 | u64::from(cut.0));
    if let Some(known) = model.recoveries.get(key.0, key.1) {
        return known;
    }

    let primary = model.product.primary(register);
    let is_near =
        |node: &usize| existing.has(*node) && *node != primary && !(cut.has(*node) && cut.has(primary));
    let proposal = if model.role(&state, primary).is_primary {
        let log = &mut state.nodes[primary].log;
        if log.get(log.len() - 1) != LAST_WRITE {
            log.push(LAST_WRITE);
        }
        model.sync(&mut state, primary);
        nodes()
            .filter(is_near)
            .for_each(|node| model.catch_up(&mut state, primary, node));
        if state.acknowledged == state.nodes[primary].log {
            return model.recoveries.put(key.0, key.1, true);
        }
        let joining = model.role(&state, primary).joining;
        let additions = (0..NODES)
            .filter(|node| is_near(node) || joining.has(*node))
            .map(Call::Add);
        let removals = (0..NODES).filter(|node| !is_near(node)).map(Call::Remove);
        additions
            .chain(removals)
            .find_map(|call| model.call(&mut state, primary, call).proposal)
    } else {
        nodes().find_map(|node| {
            model
                .call(
                    &mut state,
                    node,
                    Call::Promote {
                        register,
                        drop_old: false,
                    },
                )
                .proposal
        })
    };
    let is_live = proposal.is_some_and(|proposal| {
        state.register = model.product.compare_and_set(register, proposal);
        rounds > 0 && recovers(model, state, cut, rounds - 1)
    });
    model.recoveries.put(key.0, key.1, is_live)
}
