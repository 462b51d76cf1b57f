//! The half of a restore that only reads.

use std::collections::BTreeSet;

use idem_protocol::results::FileId;
use idem_protocol::wal::Record;
use idem_wal::recovery::restore::Origin;

use super::args::Args;
use super::plan::{self, Plan};
use crate::exit::{Error, Result};
use crate::new_directory::{origin, skip_epoch, write};
use crate::output::note;
use crate::source::Source;
use crate::state::{self, Built, Loss, State, Target, Totals};

/// A state that is ready to be written.
pub(super) struct Prepared {
    pub(super) state: State,
    pub(super) origin: Origin,
    pub(super) plan: Plan,
    pub(super) loss: Loss,
    /// The totals of the damaged result files.
    pub(super) damage: Totals,
    /// The totals of the whole state, with `--verify`.
    pub(super) verified: Option<Totals>,
    /// The keys in the new snapshot and in the kept files.
    pub(super) kept_keys: u64,
    /// The space that the new directory needs besides the kept files.
    pub(super) new_bytes: u64,
}

impl Prepared {
    pub(super) fn loses_keys(&self) -> bool {
        !self.loss.is_empty() || !self.damage.lost_files.is_empty()
    }
}

/// Builds the state, and finds its loss. Only reads.
pub(super) fn prepare(args: &Args, source: &Source, mut bad_files: BTreeSet<FileId>) -> Result<Prepared> {
    let built = state::build(source, args.point.target().unwrap_or(Target::Repair))?;
    let mut origin = origin(source, &built.state, built.highest_epoch, args.same_cluster)?;
    let Built { mut state, loss, .. } = built;
    if let Some(old) = state.keyspace.ownership() {
        if args.same_cluster {
            return Err(Error::usage(
                "--same-cluster: a restored shard needs a new id, because its slots may have moved",
            ));
        }
        let body = &old.restored(origin.cluster, state.lsn).encode();
        note!(
            "the restored shard owns no slot; start it, and run `idemctl shards adopt ITS_ADDR --replaces {} --to LIVING_SHARD`",
            old.restored_from.unwrap_or(old.shard)
        );
        if !old.forgotten().is_empty() {
            note!("this old copy may lack all keys of the slots {}", old.forgotten());
        }
        state
            .keyspace
            .apply(state.lsn, state.time, 0, &Record::Ownership { body });
    }
    if args.same_cluster && !state.keyspace.catalog().is_empty() {
        skip_epoch(&mut origin)?;
    }
    if args.verify {
        bad_files.extend(plan::find_damaged(source, &state));
    }
    plan::seal_open_span(&mut state);
    let mut plan = Plan::new(source, &state, loss.first_damage, &bad_files);
    let unreadable = state.hide_replaced_items(&plan.kept)?;
    plan.rewrite(unreadable);
    let damaged = plan.damaged(&state);
    state.take_from_log(&damaged)?;
    let damage = state.each_item_of(&damaged, |_| Ok(()))?;
    let snapshot_keys = state.live().filter(|(_, entry)| entry.item().is_none()).count() as u64;
    Ok(Prepared {
        verified: args.verify.then(|| state.totals()).transpose()?,
        kept_keys: snapshot_keys + plan.kept_keys(source, &state),
        new_bytes: write::required_bytes(&state) + plan.written_bytes(),
        state,
        origin,
        plan,
        loss,
        damage,
    })
}
