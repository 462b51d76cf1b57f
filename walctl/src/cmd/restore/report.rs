//! The dialogue with the operator: the loss and its confirmation before a restore, and the summary after it.

use idem_cli::text::Time;

use super::args::Args;
use super::plan::total_bytes;
use super::prepare::Prepared;
use crate::exit::Result;
use crate::output::{Output, note, object};
use crate::source::Source;

/// The figures that are known only after the writing.
pub(super) struct Written {
    pub(super) rebuilt_keys: u64,
    pub(super) linked_bytes: u64,
}

pub(super) fn loss(source: &Source, prepared: &Prepared) {
    let Prepared {
        state, loss, damage, ..
    } = prepared;
    // For an intact log, this report says that nothing is left behind. That would mislead beside a lost file.
    if damage.lost_files.is_empty() || !loss.is_empty() {
        loss.report();
    }
    damage.report_lost_files();
    if !damage.lost_files.is_empty() {
        note!("the operations in lost files could run again; another node or a backup may have these files");
    }
    if damage.lost_results > 0 {
        note!(
            "{} keys have lost their result; they stay and get IOERR until their deadline",
            damage.lost_results
        );
    }
    // The source can be a stale backup, so this also holds when it is restored completely.
    note!(
        "the restored state ends at {}; a later operation is abandoned if its retry has created_at, and otherwise runs again",
        Time::from(state.time)
    );
    note!(
        "records expire by the source's clock, which now shows {}",
        Time::from(source.present_time(state.time))
    );
    if source.control().is_none() {
        note!("without a valid control file, walctl cannot detect missing segments at the end of the log");
    }
}

pub(super) fn summary(args: &Args, prepared: &Prepared, written: &Written, out: &mut Output) -> Result<()> {
    let Prepared {
        state,
        origin,
        plan,
        loss,
        damage,
        verified,
        kept_keys,
        new_bytes,
    } = prepared;
    let kept_deployment = match state.keyspace.ownership() {
        Some(shard) => Some(shard.layout.deployment),
        None => args.same_cluster.then_some(origin.cluster),
    };
    if !args.dry_run {
        note!("restored into {}", args.into.display());
        if !args.verify && written.linked_bytes > 0 {
            note!(
                "older result files were linked without a check; keep the source until walctl verify has passed on the new directory"
            );
        }
        if kept_deployment.is_none() {
            note!(
                "this is a new deployment, so running clients refuse it; restart them, and change a configured id"
            );
        }
    }
    out.print(&object! {
        lsn: state.lsn.get(),
        time_ms: out.is_json().then_some(state.time.get()),
        time: (!out.is_json()).then(|| Time::from(state.time).to_string()),
        epoch: origin.highest_epoch.saturating_add(1),
        keys: verified.as_ref().map_or(kept_keys + written.rebuilt_keys, |totals| totals.keys),
        digest: verified.as_ref().map(|totals| totals.digest.to_string()),
        node: (!args.dry_run).then(|| origin.node.to_string()),
        cluster: (!args.dry_run).then(|| origin.cluster.to_string()),
        deployment: kept_deployment.or((!args.dry_run).then_some(origin.cluster)).map(|id| id.to_string()),
        bytes: new_bytes + total_bytes(&plan.kept),
        linked_bytes: (written.linked_bytes > 0).then_some(written.linked_bytes),
        damage_lsn: loss.first_damage.map(|lsn| lsn.get()),
        lost_ranges: loss.gap_count,
        dropped_records: loss.dropped,
        salvaged_records: loss.salvaged,
        lost_results: (damage.lost_results > 0).then_some(damage.lost_results),
        lost_files: (!damage.lost_files.is_empty()).then_some(damage.lost_files.len()),
        dry_run: args.dry_run.then_some(true),
    })
}
