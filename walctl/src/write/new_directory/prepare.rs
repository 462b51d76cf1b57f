//! The two halves of a new log: one only reads, and the other writes.

use std::collections::BTreeSet;

use idem_protocol::results::FileId;
use idem_protocol::wal::Record;
use idem_protocol::{ANCESTORS_MAX, ClusterId, Epoch, HistoryEntry, Lsn, NodeId};
use idem_wal::recovery::epoch_start_bytes;
use idem_wal::recovery::restore::Origin;
use idem_wal::storage::{DiskStorage, Storage};

use super::plan::{self, Plan};
use super::write::{self, random};
use super::{expired, rebuild};
use crate::read::source::{Source, UNKNOWN_END};
use crate::read::state::{self, Built, Loss, State, Target, Totals};
use crate::terminal::exit::{Context, Error, Result};
use crate::terminal::output::note;

/// What the operator has asked for.
pub(crate) struct Request {
    pub(crate) target: Target,
    /// The new log keeps the source's cluster id.
    pub(crate) same_deployment: bool,
    /// Every result file is read first.
    pub(crate) verify: bool,
    /// The number of replicas that the new directory waits for.
    pub(crate) sync_replicas: u8,
}

/// A state that is ready to be written.
pub(crate) struct Prepared {
    pub(crate) state: State,
    pub(crate) origin: Origin,
    pub(crate) plan: Plan,
    pub(crate) loss: Loss,
    /// The reasons to expect records after the end of the source's log, which `loss` cannot count.
    pub(crate) later_records: Vec<String>,
    /// The totals of the damaged result files.
    pub(crate) damage: Totals,
    /// The totals of the whole state, with `--verify`.
    pub(crate) verified: Option<Totals>,
    /// The keys in the new snapshot and in the reused files.
    pub(crate) reused_keys: u64,
    /// The space that the new directory needs besides the reused files.
    pub(crate) new_bytes: u64,
    /// The deployment id, unless the new log gets a new one.
    pub(crate) retained_deployment: Option<ClusterId>,
    /// The records that have expired since the state's time.
    pub(crate) expired: u64,
    clock_offset_ms: i64,
    sync_replicas: u8,
}

impl Prepared {
    pub(crate) fn loses_keys(&self) -> bool {
        !self.loss.is_empty() || !self.later_records.is_empty() || !self.damage.lost_files.is_empty()
    }
}

/// Builds the state, and finds its loss. Only reads.
pub(crate) fn prepare(
    request: &Request,
    source: &Source,
    mut bad_files: BTreeSet<FileId>,
) -> Result<Prepared> {
    let built = state::build(source, request.target)?;
    let mut origin = origin(source, &built.state, built.highest_epoch, request.same_deployment)?;
    let Built { mut state, loss, .. } = built;
    if let Some(old) = state.keyspace.ownership() {
        if request.same_deployment {
            return Err(Error::failed(
                "--same-deployment: a restored shard needs a new id, because its slots may have moved",
            ));
        }
        let body = &old.restored(origin.cluster, state.lsn).encode();
        if !old.forgotten().is_empty() {
            note!(
                "this old copy may be missing all keys of the slots {}",
                old.forgotten()
            );
        }
        state
            .keyspace
            .apply(state.lsn, state.time, 0, &Record::Ownership { body });
    }
    if let Some(damage) = loss.first_damage.filter(|damage| *damage < origin.lsn) {
        // The state lacks records after the damage. With the old epochs, a merge would take an intact copy for a part of this log.
        origin.history.retain(|entry| entry.first_lsn < damage);
        add_epoch(&mut origin, damage)?;
    }
    if request.same_deployment && !state.keyspace.catalog().is_empty() {
        skip_epoch(&mut origin)?;
    }
    if request.verify {
        bad_files.extend(plan::find_damaged(source, &state));
    }
    plan::seal_open_span(&mut state);
    let mut plan = Plan::new(source, &state, loss.first_damage, &bad_files);
    let unreadable = state.hide_replaced_items(&plan.reused)?;
    plan.rewrite(unreadable);
    let damaged = plan.damaged(&state);
    state.take_from_log(&damaged)?;
    let damage = state.each_item_of(&damaged, |_| Ok(()))?;
    let snapshot_keys = state.live().filter(|(_, entry)| entry.item().is_none()).count() as u64;
    let retained_deployment = match state.keyspace.ownership() {
        Some(shard) => Some(shard.layout.deployment),
        None => request.same_deployment.then_some(origin.cluster),
    };
    let unknown_end = source.control().is_none().then(|| UNKNOWN_END.to_owned());
    Ok(Prepared {
        later_records: Vec::from_iter(unknown_end),
        retained_deployment,
        expired: expired::count(source, &state, source.present_time(state.time))?,
        clock_offset_ms: source.clock_offset_ms(),
        sync_replicas: request.sync_replicas,
        verified: request.verify.then(|| state.totals()).transpose()?,
        reused_keys: snapshot_keys + plan.reused_keys(source, &state),
        new_bytes: write::required_bytes(&state) + plan.written_bytes(),
        state,
        origin,
        plan,
        loss,
        damage,
    })
}

/// Writes and syncs all files except those that the plan reuses. Returns the keys in the result files that it has written.
pub(crate) fn fill(storage: &impl Storage, prepared: &mut Prepared) -> Result<u64> {
    let rebuilt = rebuild::run(&prepared.state, &prepared.plan, &prepared.damage, Some(storage))?;
    prepared
        .plan
        .update_catalog(&mut prepared.state, &rebuilt.replacements);
    let mut control = write::write(storage, &prepared.state, &prepared.origin)?;
    // The deadlines are times of the source's clock. Without its offset, records could expire early.
    control.clock_offset_ms = prepared.clock_offset_ms;
    control.sync_replicas = prepared.sync_replicas;
    write::confirm_date(storage, control)?;
    Ok(rebuilt.keys)
}

/// The result of [`fill`], for a dry run.
pub(crate) fn count_keys(prepared: &Prepared) -> Result<u64> {
    Ok(rebuild::run::<DiskStorage>(&prepared.state, &prepared.plan, &prepared.damage, None)?.keys)
}

/// Chooses the new ids, and finds the highest epoch that any file of the source mentions.
fn origin(source: &Source, state: &State, highest_epoch: u64, same_deployment: bool) -> Result<Origin> {
    let known = source.identity().map(|(cluster, _)| cluster).or(state.cluster);
    let mut ancestors = source.control().map_or(Vec::new(), |control| control.ancestors);
    let cluster = if same_deployment {
        known.ok_or_else(|| Error::failed("--same-deployment: no readable file contains the cluster id"))?
    } else {
        ancestors = Vec::from_iter(known.into_iter().chain(ancestors).take(ANCESTORS_MAX));
        ClusterId(random()?)
    };
    let highest_epoch = source
        .headers()
        .map(|header| header.epoch.number)
        .chain(source.control().map(|control| control.newest_epoch.number))
        .chain(state.history.last().map(|entry| entry.epoch.number))
        .fold(highest_epoch, u64::max);
    Ok(Origin {
        node: NodeId(random()?),
        cluster,
        lsn: state.lsn,
        log_time: state.time,
        last_record_crc: state.last_crc,
        history: state.history.clone(),
        highest_epoch,
        ancestors,
    })
}

/// Inserts an epoch whose log is not retained.
///
/// Any other node of the cluster then needs a full copy. It must not resume, because the new log refers to result files
/// that only this directory has, such as those of the open span.
fn skip_epoch(origin: &mut Origin) -> Result<()> {
    add_epoch(origin, origin.lsn)?;
    origin.lsn = origin.lsn.plus(epoch_start_bytes());
    Ok(())
}

/// Adds an epoch that no other log has, from `first_lsn` on.
fn add_epoch(origin: &mut Origin, first_lsn: Lsn) -> Result<()> {
    origin.highest_epoch = origin.highest_epoch.saturating_add(1);
    let epoch = Epoch {
        number: origin.highest_epoch,
        nonce: getrandom::u64().context("reading random bytes")?,
    };
    origin.history.push(HistoryEntry {
        epoch,
        node: origin.node,
        first_lsn,
        is_recovery: true,
    });
    Ok(())
}
