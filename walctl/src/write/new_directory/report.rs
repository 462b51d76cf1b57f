//! The texts for the operator: the preview before a new log is written, and the summary with the next steps after it.

use std::path::Path;

use idem_cli::text::Time;
use idem_protocol::ClusterId;
use idem_protocol::horizon::HorizonCause;
use idem_protocol::shard::Ownership;
use idem_wal::recovery::advice::shell_quote;

use super::plan::total_bytes;
use super::prepare::Prepared;
use crate::read::source::Source;
use crate::terminal::exit::Result;
use crate::terminal::output::{Object, Output, note, object};
use crate::terminal::progress;

pub(crate) fn preview(source: &Source, prepared: &Prepared) {
    let Prepared {
        state, loss, damage, ..
    } = prepared;
    progress::finish();
    // For an intact log, this report says that nothing is left behind. That would mislead beside another loss.
    if !prepared.loses_keys() || !loss.is_empty() {
        loss.report();
    }
    for reason in &prepared.later_records {
        note!("{reason}");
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
    if let Some(flush) = state
        .keyspace
        .horizon()
        .filter(|horizon| horizon.cause == HorizonCause::Flush)
    {
        note!(
            "this state follows a flush at {}; unless that was undone, see undo-a-deletion.md",
            Time::from(flush.time)
        );
    }
    // The source can be a stale backup, so this also holds when it is restored completely.
    note!(
        "the restored state ends at {}; a later operation is abandoned if its retry has created_at, and otherwise runs again",
        Time::from(state.time)
    );
    note!(
        "about {} records have expired since then; the source's clock now shows {}",
        prepared.expired,
        Time::from(source.present_time(state.time))
    );
}

/// The figures of the new log. `rebuilt_keys` is the result of [`fill`](super::fill). A dry run has no ids yet.
pub(crate) fn summary(prepared: &Prepared, rebuilt_keys: u64, is_dry_run: bool, out: &Output) -> Object {
    let Prepared {
        state,
        origin,
        plan,
        loss,
        damage,
        verified,
        ..
    } = prepared;
    let deployment = prepared
        .retained_deployment
        .or((!is_dry_run).then_some(origin.cluster));
    object! {
        lsn: state.lsn.get(),
        time_ms: out.is_json().then_some(state.time.get()),
        time: (!out.is_json()).then(|| Time::from(state.time).to_string()),
        epoch: origin.highest_epoch.saturating_add(1),
        keys: verified.as_ref().map_or(prepared.reused_keys + rebuilt_keys, |totals| totals.keys),
        expired_records: prepared.expired,
        digest: verified.as_ref().map(|totals| totals.digest.to_string()),
        node: (!is_dry_run).then(|| origin.node.to_string()),
        cluster: (!is_dry_run).then(|| origin.cluster.to_string()),
        deployment: deployment.map(|id| id.to_string()),
        bytes: prepared.new_bytes + total_bytes(&plan.reused),
        damage_lsn: loss.first_damage.map(|lsn| lsn.get()),
        lost_ranges: loss.gap_count,
        dropped_records: loss.dropped,
        salvaged_records: loss.salvaged,
        lost_results: (damage.lost_results > 0).then_some(damage.lost_results),
        lost_files: (!damage.lost_files.is_empty()).then_some(damage.lost_files.len()),
        dry_run: is_dry_run.then_some(true),
    }
}

/// What the operator must do with a new log.
pub(crate) struct NextSteps<'a> {
    pub(crate) dir: &'a Path,
    pub(crate) cluster: ClusterId,
    pub(crate) shard: Option<&'a Ownership>,
    pub(crate) retains_deployment: bool,
    pub(crate) waits_for_replica: bool,
    /// The command that adds the records of a backup.
    pub(crate) merge: Option<String>,
}

impl NextSteps<'_> {
    pub(crate) fn text(&self) -> String {
        let mut steps = vec![
            "Hold back callers without created_at, because their lost operations would run again.".to_owned(),
            format!(
                "Start the server on {}. In a cluster, also start the other two machines, with empty directories.",
                shell_quote(self.dir)
            ),
        ];
        if self.waits_for_replica {
            steps.push(
                "It waits for a replica. In a pair, follow `idemctl status` with both addresses. To a single server, send REPLICAOF NO ONE SINGLE.".to_owned(),
            );
        }
        if let Some(old) = self.shard.and_then(|shard| shard.restored_from) {
            steps.push(format!(
                "The shard owns no slot yet:\n     idemctl shards adopt ADDR --replaces {old} --to LIVING_SHARD"
            ));
        }
        if let Some(merge) = &self.merge {
            steps.push(format!("Add the records that only the backup has:\n     {merge}"));
        }
        steps.push(format!(
            "The backup's walctl fetch keeps the old backup under a dated name, and follows the new log. If it stops instead, add:\n     --new-log {}",
            self.cluster
        ));
        steps.push("Deal with the lost operations, as in \"After a restore\" in runbook.md.".to_owned());
        if !self.retains_deployment {
            steps.push(
                "This is a new deployment, so running clients refuse it. Restart them, and change a configured id."
                    .to_owned(),
            );
        }
        let lines = (1..)
            .zip(steps)
            .map(|(number, step)| format!("\n  {number}. {step}"));
        format!("Next:{}", String::from_iter(lines))
    }
}

/// Prints the last output of a command.
pub(crate) fn print(summary: Object, next: &str, out: &mut Output) -> Result<()> {
    progress::finish();
    let text = format!("{summary}\n\n{next}");
    out.json_or_text(&summary.and(object! { next: next }), text.trim_start())
}
