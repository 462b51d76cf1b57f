//! Finds the primaries of all shards, and reads their ownership records.

pub(crate) mod adoption;
pub(crate) mod history;
pub(crate) mod plan;
pub(crate) mod room;
mod state;

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use idem_client::redis::Cmd;
use idem_protocol::shard::{Layout, ShardEntry, ShardId, SlotSet};
use idem_tool_client::deployment::Deployment;
use idem_tool_client::dialer::{describe, is_denied, is_refused};
use tokio::time::sleep;

pub(crate) use self::state::{NoPrimary, ShardState, addresses, ask, find_primary};
use crate::exit::{Error, Result};

/// The server answers a change within five seconds.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(8);
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Repeats `attempt` for at most `--timeout`. `attempt` returns `Ok(Err(_))` to be repeated.
pub(crate) async fn retry<T>(
    deployment: &Deployment,
    mut attempt: impl AsyncFnMut() -> Result<Result<T>>,
) -> Result<T> {
    let mut wait = deployment.wait(Some(deployment.patience()));
    loop {
        match attempt().await? {
            Err(objection) => wait.tolerate(objection)?,
            result => return result,
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Waits for the primary of the shard that has one of `addresses`, and for the commit of its record.
///
/// A failover can remove an uncommitted record. Other shards must never learn of one through idemctl.
pub(crate) async fn wait_for_primary(
    deployment: &Deployment,
    addresses: &[String],
    id: Option<ShardId>,
) -> Result<ShardState> {
    deployment.require_one().await?;
    retry(deployment, async || {
        match find_primary(deployment, addresses, id).await {
            Err(no) if no.is_permanent => Err(no.into()),
            Ok(state) if !state.is_committed => Ok(Err(Error::unresolved(format!(
                "{} has not committed its last change; run `idemctl status`",
                state.dialed
            )))),
            found => Ok(found.map_err(Error::from)),
        }
    })
    .await
}

/// Sends a change that is safe to repeat, and follows a failover. Returns when the shard has committed it.
pub(crate) async fn change(deployment: &Deployment, shard: &ShardState, command: &Cmd) -> Result<()> {
    let mut primary = shard.dialed.clone();
    retry(deployment, async || {
        let Err(error) = send(deployment, &primary, command).await? else {
            return Ok(Ok(()));
        };
        primary = wait_for_primary(deployment, &shard.addresses(), Some(shard.shard))
            .await?
            .dialed;
        Ok(Err(error))
    })
    .await
}

/// Sends a change once. The inner error may end with a failover or a move, and the change may have taken effect.
pub(crate) async fn send(deployment: &Deployment, address: &str, command: &Cmd) -> Result<Result<()>> {
    let sent = async {
        command
            .exec_async(&mut deployment.connect(address, CHANGE_TIMEOUT).await?.0)
            .await
    };
    let Err(error) = sent.await else { return Ok(Ok(())) };
    let text = format!("{address}: {}", describe(&error));
    match (is_denied(&error), is_refused(&error)) {
        (true, _) => Err(Error::new(text)),
        (_, true) => Err(Error::unresolved(text)),
        _ => Ok(Err(Error::unresolved(text))),
    }
}

/// The shards of a deployment. The answers come from different moments.
#[derive(Clone, Debug)]
pub(crate) struct Roster {
    /// The merged layouts.
    pub(crate) layout: Layout,
    /// The primary of each current shard, or the reason why idemctl has found none.
    pub(crate) shards: BTreeMap<ShardId, std::result::Result<ShardState, NoPrimary>>,
}

impl Roster {
    /// Begins with the shard at ADDR.
    pub(crate) async fn find(deployment: &Deployment) -> Result<Roster> {
        let first = wait_for_primary(deployment, deployment.seeds(), None).await?;
        let mut roster = Roster::of(first)?;
        roster.refresh(deployment).await;
        Ok(roster)
    }

    /// A roster that has asked only one node.
    pub(crate) fn of(first: ShardState) -> Result<Roster> {
        let outside = || {
            let address = &first.dialed;
            Error::unresolved(format!(
                "{address} belongs to no deployment; see `idemctl shards create` and `add`"
            ))
        };
        Ok(Roster {
            layout: first.record.as_ref().ok_or_else(outside)?.layout.clone(),
            shards: BTreeMap::from([(first.shard, Ok(first))]),
        })
    }

    /// Asks every current shard again, and then those that the answers name.
    pub(crate) async fn refresh(&mut self, deployment: &Deployment) {
        let old = std::mem::take(&mut self.shards);
        loop {
            let missing = self
                .layout
                .current()
                .filter(|(id, _)| !self.shards.contains_key(id));
            let answers = join_all(missing.map(async |(id, entry)| {
                // The operator may reach a node only through a tunnel.
                let dialed = old
                    .get(&id)
                    .and_then(|old| Some(old.as_ref().ok()?.dialed.clone()));
                let addresses = Vec::from_iter(dialed.into_iter().chain(addresses(entry)));
                (id, find_primary(deployment, &addresses, Some(id)).await)
            }));
            let answers = answers.await;
            if answers.is_empty() {
                self.shards
                    .retain(|id, _| self.layout.current().any(|(current, _)| current == *id));
                return;
            }
            for (id, answer) in answers {
                let state = answer.as_ref().ok().filter(|state| state.is_committed);
                if let Some(record) = state.and_then(|state| state.record.as_ref()) {
                    self.layout.merge(&record.layout);
                }
                self.shards.insert(id, answer);
            }
        }
    }

    /// The shards that have a primary.
    pub(crate) fn answering(&self) -> impl Iterator<Item = &ShardState> {
        self.shards.values().flatten()
    }

    /// The current shards that have no slots.
    pub(crate) fn without_slots(&self) -> Vec<ShardId> {
        let has_no_slots = |id: &ShardId| self.layout.slots.slots_of(*id).is_empty();
        self.shards.keys().copied().filter(has_no_slots).collect()
    }

    /// Each shard with its primary and its slots, in the order of the slots.
    pub(crate) fn rows(&self) -> Vec<(ShardId, Option<&ShardState>, SlotSet)> {
        let shards = self.shards.iter();
        let mut rows = Vec::from_iter(
            shards.map(|(id, state)| (*id, state.as_ref().ok(), self.layout.slots.slots_of(*id))),
        );
        rows.sort_by_key(|(_, _, slots)| slots.iter().next().unwrap_or(u16::MAX));
        rows
    }

    /// Fails unless each shard has a primary, except for replaced ones and those that `may_be_down`.
    pub(crate) fn require_answers(&self, may_be_down: &[ShardId]) -> Result<()> {
        let mut needed = self
            .shards
            .iter()
            .filter(|(id, _)| !may_be_down.contains(id) && self.layout.successor(**id).is_none());
        match needed.find_map(|(id, state)| Some((id, state.as_ref().err()?))) {
            Some((id, reason)) => Err(Error::unresolved(format!(
                "the shard {id} does not answer: {reason}"
            ))),
            None => Ok(()),
        }
    }

    /// Waits until each shard has a primary whose record is committed, except for those that `may_be_down`.
    pub(crate) async fn wait_for_answers(
        &mut self,
        deployment: &Deployment,
        may_be_down: &[ShardId],
    ) -> Result<()> {
        retry(deployment, async || {
            self.refresh(deployment).await;
            let is_committed = self.answering().all(|state| state.is_committed);
            let late =
                || Error::unresolved("a shard has not committed its last change; run `idemctl status`");
            Ok(self
                .require_answers(may_be_down)
                .and(is_committed.then_some(()).ok_or_else(late)))
        })
        .await
    }

    /// The shard with this address, or whose id or whose node's id begins with `name`. Current shards take precedence.
    pub(crate) fn named(&self, name: &str, except: &[ShardId]) -> Result<ShardId> {
        let has_id = |id: String| name.len() >= 8 && (id.starts_with(name) || name.starts_with(&id));
        let is_named = |id: ShardId, entry: &ShardEntry| {
            let dialed = self
                .shards
                .get(&id)
                .and_then(|state| Some(&state.as_ref().ok()?.dialed));
            addresses(entry)
                .iter()
                .chain(dialed)
                .any(|address| address == name)
                || has_id(id.to_string())
                || entry.nodes.iter().any(|node| has_id(node.id.to_string()))
        };
        let found = self
            .layout
            .shards
            .iter()
            .filter(|(id, entry)| !except.contains(id) && is_named(**id, entry));
        let (current, former): (Vec<_>, _) = found
            .map(|(id, _)| *id)
            .partition(|id| self.shards.contains_key(id));
        match (&current[..], &former[..]) {
            ([id], _) | ([], [id]) => Ok(*id),
            _ => {
                let known = self
                    .layout
                    .current()
                    .map(|(id, entry)| format!("{id} ({})", addresses(entry).join(", ")));
                let known = Vec::from_iter(known).join("; ");
                Err(Error::new(format!(
                    "SHARD must be the id or an address of exactly one shard: {known}"
                )))
            }
        }
    }
}
