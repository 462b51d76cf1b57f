//! Decides whether a source has everything that the servers have lost.
//!
//! A script resumes the workers after the exit code 0 or 11, so those need a proof. A backup that has stopped looks like a
//! complete one, and walctl can read only its sources. It therefore asks the primaries what has happened to their own logs, and
//! requires a source that *covers* each loss:
//!
//! | the loss | the source that covers it |
//! |---|---|
//! | a *recovery*: a promotion, a forced failover, a restore or a repair | the lost primary's stopped directory, if it reaches the point at which the servers' log has left it |
//! | records that the servers' log has never had, as on a wrong volume | the stopped directory of the primary that wrote them |
//! | a deletion | a copy of the present log that includes the command |
//!
//! Only a primary's directory is sure to have its last records, and only once that primary has stopped. Even then, a slightly
//! older copy of it looks the same, so the verdict prints the time of the source's last record.
//!
//! **Which losses count.** The servers know their last recovery, but not whether a merge has followed it. If it always counted,
//! no later incident could end with an all-clear. It is therefore left out if it is older than the loss that the operator asks
//! about: if it precedes `--undelete-since`, or the point at which the source and the servers have parted.
//!
//! A primary knows the deletions of its own process, and each start or promotion begins an epoch. So a copy of its log shows all
//! deletions only if it has the present epoch.
//!
//! **A source must show a loss.** A server that has started on an old copy of its directory knows of no loss at all. A merge of
//! its own log would find nothing missing, so that log gives an all-clear only for deletions that it has.

use idem_cli::info::{Info, Recovery};
use idem_cli::text::Time;
use idem_protocol::{Address, UnixMs};

use super::omissions::{Omission, Reason};
use super::preview::Preview;
use super::server_log::ServerLog;
use super::sources::Selection;
use super::target::Primaries;

const MERGE_LOST_PRIMARY: &str = "Merge the stopped directory of the primary that had the lost records.";

pub(super) fn find(
    sources: &[Preview<'_>],
    primaries: &Primaries,
    selection: Selection<'_>,
) -> Vec<Omission> {
    let mut omissions = Vec::new();
    // One source that covers the loss is enough. Otherwise the newest one explains why none does.
    let gaps = sources.iter().map(|source| gap(source, primaries, selection));
    omissions.extend(
        gaps.collect::<Option<Vec<_>>>()
            .and_then(|gaps| gaps.into_iter().next()),
    );
    omissions.extend(
        sources
            .iter()
            .find_map(|source| outside_prefix(source, primaries)),
    );
    for (address, info) in &primaries.answering {
        omissions.extend(unknown_fields(address, info));
        omissions.extend(missed_deletion(sources, address, info, selection));
        omissions.extend(outage_of_other_shard(sources, address, info));
    }
    omissions.extend(primaries.silent.iter().map(|address| {
        let detail = format!("the shard at {address} does not answer, and may have lost records too");
        Omission::new(
            Reason::OtherShard,
            detail,
            "Check `idemctl status`, and repeat the command.",
        )
    }));
    omissions
}

/// The reason why `source` does not cover the loss.
fn gap(source: &Preview<'_>, primaries: &Primaries, selection: Selection<'_>) -> Option<Omission> {
    let is_own_log = is_own_log(source, primaries);
    let is_older = |recovery: &Recovery| {
        let precedes_time = selection.undelete_since.is_some() && !source.offers.has_recovery_since();
        source.offers.origin().end_of(recovery.epoch).is_some() && (!is_own_log || precedes_time)
    };
    let own_shard = primaries
        .answering
        .values()
        .filter(|info| !is_other_shard(source, info));
    let recoveries = Vec::from_iter(
        own_shard
            .filter_map(|info| info.wal_recovery?)
            .filter(|recovery| !is_older(recovery)),
    );
    if !recoveries.is_empty() {
        recoveries
            .iter()
            .find_map(|recovery| gap_of_recovery(source, recovery))
    } else if !is_own_log {
        not_stopped(source).or_else(|| (!source.offers.origin().was_last_primary()).then(|| replica(source)))
    } else if source.counts.undeleted == 0 && !source.left_out.has_removals() {
        let detail = format!(
            "the source is a part of the servers' own log up to {}, and shows no deletion to undo",
            end_time(source)
        );
        let next = format!(
            "After a deletion, merge the primary's own directory, or a backup that reaches further back, with --undelete-since and \
             a time before it. After any other loss: {MERGE_LOST_PRIMARY}"
        );
        Some(Omission::new(Reason::OwnLog, detail, next))
    } else {
        None
    }
}

fn gap_of_recovery(source: &Preview<'_>, recovery: &Recovery) -> Option<Omission> {
    let origin = source.offers.origin();
    if !source.offers.source().is_backup() && origin.end_of(recovery.epoch).is_some() {
        let detail = "the source is the servers' own log, so it has nothing that their last promotion or restore has dropped";
        return Some(Omission::new(Reason::OwnLog, detail, MERGE_LOST_PRIMARY));
    }
    not_stopped(source).or_else(|| {
        if !origin.reaches(recovery) {
            let detail = format!(
                "the source ends at {}, and does not reach the point at which the servers' last promotion or restore has left \
                 their log",
                end_time(source)
            );
            return Some(Omission::new(Reason::EndsEarly, detail, MERGE_LOST_PRIMARY));
        }
        (!origin.is_lost_primary(recovery)).then(|| replica(source))
    })
}

fn not_stopped(source: &Preview<'_>) -> Option<Omission> {
    let files = source.offers.source();
    if files.is_backup() {
        let detail = format!(
            "the source is a backup that ends at {}, and its primary may have served after that",
            end_time(source)
        );
        return Some(Omission::new(Reason::Backup, detail, MERGE_LOST_PRIMARY));
    }
    files.is_live().then(|| {
        let detail = "a server runs on the source, and can write further records";
        Omission::new(
            Reason::Running,
            detail,
            "Stop that server, and repeat the command.",
        )
    })
}

fn replica(source: &Preview<'_>) -> Omission {
    let detail = format!(
        "the source has followed another primary, which may have had records that it lacks; it ends at {}",
        end_time(source)
    );
    Omission::new(Reason::Replica, detail, MERGE_LOST_PRIMARY)
}

/// The servers have the other keys of their own log, apart from the deletions, which [`left_out`](super::left_out) checks.
fn outside_prefix(source: &Preview<'_>, primaries: &Primaries) -> Option<Omission> {
    let count = source.counts.outside_prefix;
    (count > 0 && !is_own_log(source, primaries)).then(|| {
        let detail = format!("--prefix leaves out {count} records of the source");
        Omission::new(Reason::Prefix, detail, "Repeat the command without --prefix.")
    })
}

fn unknown_fields(address: &Address, info: &Info) -> Option<Omission> {
    let fields = Some(info.unknown_fields()).filter(|fields| !fields.is_empty())?;
    let detail = format!(
        "{address} does not report {}, so its losses are unknown",
        fields.join(", ")
    );
    Some(Omission::new(
        Reason::Unknown,
        detail,
        "Repeat the command with the walctl of that server's version.",
    ))
}

fn missed_deletion(
    sources: &[Preview<'_>],
    address: &Address,
    info: &Info,
    selection: Selection<'_>,
) -> Option<Omission> {
    let since = selection.undelete_since;
    let is_wanted = |time: UnixMs| !selection.no_undelete || since.is_some_and(|since| time >= since);
    let deletion = info.deletion_to_undo().filter(|(_, time)| is_wanted(*time));
    // After a recovery that has lost nothing, the lost primary's log is a part of the servers' too.
    let is_lost_primary = |source: &Preview<'_>| {
        let recovery = info.wal_recovery.flatten();
        recovery.is_some_and(|recovery| gap_of_recovery(source, &recovery).is_none())
    };
    let own = sources
        .iter()
        .filter(|source| is_earlier_part(source, info) && !is_lost_primary(source))
        .max_by_key(|source| source.offers.end().lsn);

    let detail = if let Some((_, time)) =
        deletion.filter(|(lsn, _)| own.is_none_or(|own| !own.offers.has_log_at(*lsn)))
    {
        format!(
            "a command has destroyed operations on {address} at {}, and the source does not have that part of its log",
            Time::from(time)
        )
    } else {
        let may_have_forgotten = match own {
            Some(own) => !info.is_in_epoch(own.offers.end().epoch),
            None => since.is_some() && sources.iter().all(|source| is_other_shard(source, info)),
        };
        let start = info.primary_since().filter(|start| {
            may_have_forgotten && is_wanted(*start) && (own.is_some() || Some(*start) >= since)
        })?;
        format!(
            "{address} has been primary only since {}, so it cannot rule out earlier deletions that the source does not have",
            Time::from(start)
        )
    };
    let next = format!(
        "Merge the own directory of {address} with --undelete-since and a time before the first deletion. If the deletions were \
         intended, add --no-undelete instead."
    );
    Some(Omission::new(Reason::DeletionNotInSource, detail, next))
}

/// A shard's log has only its own keys, and one event can hit several shards.
fn outage_of_other_shard(sources: &[Preview<'_>], address: &Address, info: &Info) -> Option<Omission> {
    let time = info.outage_without_merge()?;
    let is_same_event =
        |source: &Preview<'_>| is_other_shard(source, info) && time >= source.offers.end().time;
    sources.iter().all(is_same_event).then(|| {
        let detail = format!(
            "the shard at {address} was promoted or restored too, at {}, and no merge has followed",
            Time::from(time)
        );
        Omission::new(
            Reason::OtherShard,
            detail,
            "Merge the stopped directory of that shard's lost primary.",
        )
    })
}

fn is_other_shard(source: &Preview<'_>, info: &Info) -> bool {
    let cluster = source.offers.cluster();
    info.knows_shard(cluster) && !info.descends_from(cluster)
}

fn is_own_log(source: &Preview<'_>, primaries: &Primaries) -> bool {
    primaries
        .answering
        .values()
        .any(|info| is_earlier_part(source, info))
}

/// A source that is too old for the node's list of epochs counts too.
fn is_earlier_part(source: &Preview<'_>, info: &Info) -> bool {
    let end = source.offers.end();
    info.has_log_up_to(end.epoch, end.lsn)
        || (info.descends_from(source.offers.cluster()) && info.lists_only_epochs_after(end.epoch))
}

fn end_time(source: &Preview<'_>) -> Time {
    Time::from(source.offers.end().time)
}
