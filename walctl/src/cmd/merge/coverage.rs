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
//! Only a primary's directory is sure to have its last records, and only once that primary has stopped. Even then, an
//! older copy of it looks the same, so the operator must state with `--original` that the source is no copy.
//!
//! **A recovery that belongs to another incident.** The operator may be undoing a later deletion, or merging a wrong volume or
//! another shard. The servers know their last recovery, but not whether a merge has covered it, so it still gives 12. That ends only
//! when it is [settled](ServerLog::is_recovery_settled), because the horizon is the servers' one durable note of a possible loss.
//!
//! **Two recoveries in a row.** The workers stay paused until a recovery is dealt with. So if the lost primary has had no operation
//! since a recovery of its own, that one may still await its merge. Otherwise the operator has judged it, and resuming adds no risk.
//!
//! A primary knows the deletions of its own process, and each start or promotion begins an epoch. So a copy of its log shows all
//! deletions only if it has the present epoch.
//!
//! **A source must show a loss.** A server that has started on an old copy of its directory knows of no loss at all. A merge of
//! its own log would find nothing missing, so that log gives an all-clear only for deletions that it has.

use idem_cli::info::{Info, Recovery};
use idem_cli::text::Time;
use idem_protocol::{Lsn, UnixMs};

use super::omissions::{Omission, Reason};
use super::preview::Preview;
use super::selection::Selection;
use super::server_log::{self, ServerLog};
use super::target::Primaries;

const MERGE_LOST_PRIMARY: &str = "Merge the stopped directory of the primary that had the lost records.";

/// `before` has the primaries' answers from before the merge, which can raise their horizons. `primaries` has the present ones.
pub(super) fn find(
    sources: &[Preview<'_>],
    before: &Primaries,
    primaries: &Primaries,
    selection: Selection<'_>,
) -> Vec<Omission> {
    // One source that covers the loss is enough. Otherwise the first reason explains why none does.
    let gap_of = |source: &Preview<'_>| gap(source, primaries, selection);
    let gaps = sources.iter().map(gap_of);
    let gap = gaps
        .collect::<Option<Vec<_>>>()
        .and_then(|gaps| gaps.into_iter().min());
    let mut omissions = Vec::from_iter(
        sources
            .iter()
            .find_map(|source| outside_prefix(source, primaries)),
    );
    for (address, info) in &primaries.answering {
        omissions.extend(unknown_fields(address, info));
        let earlier = before
            .answering
            .get(address)
            .filter(|earlier| earlier.wal_recovery == info.wal_recovery);
        // A backup's folder can have both the log before a recovery and the present one, which covers only deletions.
        let is_dealt_with = |source: &Preview<'_>| {
            recovery_of(source, info)
                .is_some_and(|recovery| gap.is_some() || gap_of_recovery(source, &recovery).is_none())
        };
        if !sources.iter().any(is_dealt_with) {
            omissions.extend(other_recovery(address, earlier.unwrap_or(info)));
        }
        let own = latest_own_log(sources, info);
        let known = known_deletion(own, address, info, selection);
        omissions.extend(known.or_else(|| {
            forgotten_deletions(sources, own, address, info, selection).filter(|_| gap.is_none())
        }));
    }
    omissions.extend(primaries.silent.iter().map(|address| {
        let detail = format!("the shard at {address} does not answer, and may have lost records too");
        Omission::new(
            Reason::OtherShard,
            detail,
            "Check `idemctl status`, and repeat the command.",
        )
    }));
    let covers_lost_log =
        |source: &&Preview<'_>| !is_only_own_log(source, primaries) && gap_of(source).is_none();
    if !selection.is_original {
        omissions.extend(sources.iter().find(covers_lost_log).map(may_be_copy));
    }
    omissions.extend(sources.iter().filter(covers_lost_log).find_map(earlier_recovery));
    omissions.extend(gap);
    omissions
}

/// The time until which the servers and the sources together have the records of a lost log, if the sources are about such a loss.
///
/// The last record of a source can be much later, for example in a backup that has followed the new primary.
pub(super) fn lost_log_end(sources: &[Preview<'_>], primaries: &Primaries) -> Option<UnixMs> {
    let ends_in_lost_log = |source: &&Preview<'_>| {
        let origin = source.offers.origin();
        match recoveries_of(source, primaries).next() {
            Some(recovery) => {
                is_own_log(source, primaries)
                    || (origin.reaches(&recovery) && !origin.has_recovery(Some(recovery.left_epoch)))
            }
            None => !is_own_log(source, primaries),
        }
    };
    let ends = sources
        .iter()
        .filter(ends_in_lost_log)
        .filter_map(|source| source.offers.last_operation());
    let survived = || {
        let mut own = primaries
            .answering
            .values()
            .filter(|info| info.descends_from(sources[0].offers.cluster()));
        own.find_map(|info| info.idem_horizon_survived_ms?.filter(|ms| *ms > 0))
            .map(UnixMs::new)
    };
    ends.max().or_else(survived)
}

/// The position from which the servers lack the log of `source`. `None` for their own log.
pub(super) fn lost_log_start(source: &Preview<'_>, primaries: &Primaries) -> Option<Lsn> {
    let origin = source.offers.origin();
    let epochs = primaries.answering.values().flat_map(ServerLog::known_epochs);
    let common_ends = epochs.filter_map(|(epoch, end)| Some(origin.end_of(epoch)?.min(end)));
    let start = common_ends.chain(origin.tail_start).max().unwrap_or(Lsn::ZERO);
    (!is_only_own_log(source, primaries)).then_some(start)
}

/// Whether the source can cover only deletions.
pub(super) fn is_only_own_log(source: &Preview<'_>, primaries: &Primaries) -> bool {
    is_own_log(source, primaries) && recoveries_of(source, primaries).next().is_none()
}

/// The last recovery of `info`, if the source is from the log before it.
fn recovery_of(source: &Preview<'_>, info: &Info) -> Option<Recovery> {
    let recovery = info.wal_recovery.flatten()?;
    let is_earlier = source.offers.origin().end_of(recovery.epoch).is_none();
    (info.descends_from(source.offers.cluster()) && is_earlier).then_some(recovery)
}

fn recoveries_of(source: &Preview<'_>, primaries: &Primaries) -> impl Iterator<Item = Recovery> {
    primaries
        .answering
        .values()
        .filter_map(|info| recovery_of(source, info))
}

/// The reason why `source` does not cover the loss that it shows.
fn gap(source: &Preview<'_>, primaries: &Primaries, selection: Selection<'_>) -> Option<Omission> {
    if let Some(recovery) = recoveries_of(source, primaries).next() {
        return gap_of_recovery(source, &recovery);
    }
    let origin = source.offers.origin();
    if !is_own_log(source, primaries) {
        // A restored copy of a backup has been a primary too, but has no more than that backup.
        let is_foreign = !primaries
            .answering
            .values()
            .any(|info| info.descends_from(source.offers.cluster()));
        let is_copy = !origin.was_last_primary() || (is_foreign && origin.has_recovery(None));
        return not_stopped(source).or_else(|| is_copy.then(replica));
    }
    let has_deleted = |info: &Info| is_earlier_part(source, info) && info.idem_last_destruction_ms > Some(0);
    let checks_deletions = !selection.no_undelete && primaries.answering.values().any(has_deleted);
    (source.counts.undeleted == 0 && !checks_deletions).then(|| {
        let detail = format!(
            "the source is a part of the servers' own log up to {}, and shows no deletion to undo",
            end_time(source)
        );
        let next = "After a deletion that was not intended, merge the primary's own directory, or a backup that reaches further back, \
                    with --undelete-since and a time before it. After any other loss, merge the stopped directory of the primary that \
                    had the lost records.";
        Omission::new(Reason::OwnLog, detail, next)
    })
}

fn gap_of_recovery(source: &Preview<'_>, recovery: &Recovery) -> Option<Omission> {
    let origin = source.offers.origin();
    not_stopped(source).or_else(|| {
        if !origin.reaches(recovery) {
            let detail = "the source does not reach the point at which the servers' last promotion or restore has left their log";
            return Some(Omission::new(Reason::EndsEarly, detail, MERGE_LOST_PRIMARY));
        }
        (!origin.is_lost_primary(recovery)).then(replica)
    })
}

fn other_recovery(address: &str, info: &Info) -> Option<Omission> {
    info.wal_recovery.flatten()?;
    (!info.is_recovery_settled()).then(|| {
        let detail = format!(
            "{address} has had a promotion or a restore whose lost records the source cannot have; walctl \
             cannot see whether another merge has covered that"
        );
        let next = "Unless an earlier merge has covered that promotion or restore, merge the stopped directory of its lost primary.";
        Omission::new(Reason::OtherRecovery, detail, next)
    })
}

fn earlier_recovery(source: &Preview<'_>) -> Option<Omission> {
    let offers = &source.offers;
    let time = offers
        .outage_end()
        .filter(|_| offers.origin().has_recovery(None))?;
    (offers.last_operation() <= Some(time)).then(|| {
        let detail = format!(
            "the source was itself promoted or restored at {}, and has had no operation since",
            Time::from(time)
        );
        let next = "Unless that earlier event has lost nothing, or a merge has covered it, merge the stopped directory of its lost primary too.";
        Omission::new(Reason::OtherRecovery, detail, next)
    })
}

fn not_stopped(source: &Preview<'_>) -> Option<Omission> {
    let files = source.offers.source();
    if files.is_backup() {
        let detail = "the source is a backup, and its primary may have served after that backup had stopped following it";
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

fn may_be_copy(source: &Preview<'_>) -> Omission {
    let last = match source.offers.last_operation() {
        Some(time) => format!("its last operation is from {}", Time::from(time)),
        None => format!("its last record is from {}", end_time(source)),
    };
    let detail = format!("the source may be an older copy of the lost primary's directory; {last}");
    let next = "If the lost primary last ran on this very directory, repeat the command with --original. If the source is a copy from \
                before that primary's end, such as a snapshot of its disk, merge the original instead.";
    Omission::new(Reason::MayBeCopy, detail, next)
}

fn replica() -> Omission {
    let detail = "the source has followed a primary, or was restored or repaired from its log, and that primary may have had later records";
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

fn unknown_fields(address: &str, info: &Info) -> Option<Omission> {
    let fields = Some(server_log::unknown_fields(info)).filter(|fields| !fields.is_empty())?;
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

/// The latest source that is a copy of the log of `info`. A lost primary's log can be a part of it too, but has ended for good.
fn latest_own_log<'s, 'a>(sources: &'s [Preview<'a>], info: &Info) -> Option<&'s Preview<'a>> {
    sources
        .iter()
        .filter(|source| is_earlier_part(source, info) && recovery_of(source, info).is_none())
        .max_by_key(|source| source.offers.end().lsn)
}

/// The primary knows of deletions that are not undone, and `own` does not have all of them.
fn known_deletion(
    own: Option<&Preview<'_>>,
    address: &str,
    info: &Info,
    selection: Selection<'_>,
) -> Option<Omission> {
    let lsns = info.wal_deletions_to_undo.clone()??;
    let last_time = UnixMs::new(info.idem_last_destruction_ms?);
    let has = |lsn: &Lsn| own.is_some_and(|own| own.offers.has_log_at(*lsn));
    let lacks_first = !selection.no_undelete && !has(lsns.start());
    let lacks_last = selection.counts_deletion_at(last_time) && !has(lsns.end());
    (lacks_first || lacks_last).then(|| {
        let detail = format!(
            "commands have destroyed operations on {address}, last at {}, and the source does not have all of them",
            Time::from(last_time)
        );
        deletion_not_in_source(address, detail)
    })
}

/// An earlier process of the primary may have run deletions after the end of `own`, or on another shard since `--undelete-since`.
fn forgotten_deletions(
    sources: &[Preview<'_>],
    own: Option<&Preview<'_>>,
    address: &str,
    info: &Info,
    selection: Selection<'_>,
) -> Option<Omission> {
    let start = info.primary_since()?;
    let may_have_forgotten = match own {
        Some(own) => !info.is_in_epoch(own.offers.end().epoch) && selection.counts_deletion_at(start),
        None => {
            let is_in_time_span = selection.undelete_since.is_some_and(|since| start >= since);
            is_in_time_span && sources.iter().all(|source| is_other_shard(source, info))
        }
    };
    may_have_forgotten.then(|| {
        let detail = format!(
            "{address} has been primary only since {}, so it cannot rule out earlier deletions that the source does not have",
            Time::from(start)
        );
        deletion_not_in_source(address, detail)
    })
}

fn deletion_not_in_source(address: &str, detail: String) -> Omission {
    let next = format!(
        "Merge the data directory of {address}, or a backup that reaches further back, with --undelete-since and a time before the \
         first deletion. If the deletions were intended or are undone, add --no-undelete instead."
    );
    Omission::new(Reason::DeletionNotInSource, detail, next)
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
