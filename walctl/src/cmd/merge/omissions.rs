//! Finds the reasons why the sources cannot have all that the servers lack.
//!
//! An operator takes exit code 0 for an all-clear, although walctl can read only its sources. A backup that has stopped looks
//! like a complete one, so walctl asks the primaries what has happened to their own logs:
//!
//! * **A deletion** can be undone only from the log in which it ran. A primary knows only the commands of its own process, and each
//!   start or promotion begins an epoch. So a copy of its log is enough only if it has the present epoch, and the last deletion
//!   in it. If no source is such a copy, each deletion that the primary knows of is missing.
//! * **Another shard** has its deletions in its own log. No server can tell whether a merge has undone all of them, so that shard
//!   is an omission unless its primary rules out a deletion in the operator's time span.
//! * **Any other loss** needs records that the servers' log has dropped. An earlier part of that log has none. A backup that lacks
//!   the epoch which the last recovery has ended has none of that outage, whatever it has of an older one.
//!
//! These checks cannot prove that a source is complete. An old primary may have served after its backup's end, and no server knows
//! that. The merge [reminds](reminders) the operator of it, and of the other shards.

use idem_cli::text::Time;
use idem_protocol::{Address, UnixMs};

use super::info::Info;
use super::offers::End;
use super::preview::Preview;
use super::sources::Selection;
use super::target::Primaries;

pub(super) fn find(sources: &[Preview<'_>], primaries: &Primaries, selection: Selection<'_>) -> Vec<String> {
    let mut omissions = Vec::new();
    if sources.iter().all(|source| source.counts.slots.is_empty()) {
        omissions.push(
            "the source offers no record; check its path, and that --prefix is not a pattern".to_owned(),
        );
    }
    let missed_deletions = |since| {
        let infos = primaries.answering.iter();
        infos.filter_map(move |(address, info)| missed_deletion(sources, address, info, since))
    };
    if let Some(since) = selection.undelete_since {
        omissions.extend(missed_deletions(Some(since)));
        omissions.extend(primaries.silent.iter().map(|address| {
            format!("the shard at {address} does not answer, and may have lost records too; check `idemctl status`, and repeat the command")
        }));
        if omissions.is_empty() && sources.iter().all(|source| source.counts.undeleted == 0) {
            omissions.push(format!(
                "the source shows no command since {} that has removed an unexpired record; check the time and --prefix, or \
                 merge a backup that reaches further back",
                Time::from(since)
            ));
        }
    } else if sources.iter().all(|source| is_outdated(source, primaries)) {
        let ends = sources.iter().map(|source| source.offers.end());
        omissions.extend(ends.max_by_key(|end| end.time).map(ends_too_early));
    } else if !selection.no_undelete {
        omissions.extend(missed_deletions(None));
    }
    omissions
}

/// The losses that neither the sources nor the servers can show or rule out.
pub(super) fn reminders(sources: &[Preview<'_>], primaries: &Primaries) -> Vec<String> {
    let mut reminders = Vec::new();
    let is_diverged_backup =
        |source: &&Preview<'_>| source.offers.source().is_backup() && !is_outdated(source, primaries);
    if let Some(backup) = sources.iter().find(is_diverged_backup) {
        reminders.push(format!(
            "the backup ends at {}, and its primary may have served after that. If that primary's directory still exists, merge it too",
            Time::from(backup.offers.end().time)
        ));
    }
    if primaries.answering.len() > 1 && primaries.answering.values().any(Info::is_shard) {
        reminders.push("a shard's log has only its own keys, so also merge a source of each other shard that has lost records".to_owned());
    }
    reminders
}

fn missed_deletion(
    sources: &[Preview<'_>],
    address: &Address,
    info: &Info,
    since: Option<UnixMs>,
) -> Option<String> {
    let own = sources.iter().filter(|source| is_earlier_part(source, info));
    if let Some(end) = own.map(|source| source.offers.end()).max_by_key(|end| end.lsn) {
        return (!info.is_in_epoch(end.epoch) || info.has_destroyed_after(end.lsn))
            .then(|| ends_too_early(end));
    }
    let is_ancestor = |source: &Preview<'_>| info.descends_from(source.offers.cluster());
    let is_other_log = !sources.iter().any(is_ancestor);
    // Without the flag, the operator has asked only for the source's own outage.
    if is_other_log && since.is_none() {
        return None;
    }
    let reason = if let Some(time) = info.last_destruction().filter(|time| Some(*time) >= since) {
        format!(
            "a command has destroyed operations on {address} at {}",
            Time::from(time)
        )
    } else {
        let start = info
            .primary_since()
            .filter(|start| is_other_log && info.is_shard() && Some(*start) >= since)?;
        format!(
            "{address} has been primary only since {}, so it cannot rule out earlier deletions",
            Time::from(start)
        )
    };
    Some(format!(
        "{reason}, and the source is not a copy of that server's present log. Unless you have done so, merge that primary's own \
         directory with --undelete-since"
    ))
}

fn is_outdated(source: &Preview<'_>, primaries: &Primaries) -> bool {
    let offers = &source.offers;
    let misses_outage = |info: &Info| {
        let lacks_epoch = info
            .recovered_epoch()
            .is_some_and(|epoch| !offers.has_epoch(epoch));
        offers.source().is_backup() && info.descends_from(offers.cluster()) && lacks_epoch
    };
    primaries
        .answering
        .values()
        .any(|info| is_earlier_part(source, info) || misses_outage(info))
}

/// A source that is too old for the node's list of epochs counts too.
fn is_earlier_part(source: &Preview<'_>, info: &Info) -> bool {
    let end = source.offers.end();
    info.has_log_up_to(end.epoch, end.lsn)
        || (info.descends_from(source.offers.cluster()) && info.lists_only_epochs_after(end.epoch))
}

fn ends_too_early(end: End) -> String {
    format!(
        "the source ends at {}, and the servers' own log continues after that, so the source cannot show a later loss. After a DEL, \
         an EXPIRE or a flush, merge the primary's own directory with --undelete-since. After a promotion, a failover or a restore, \
         merge the directory that had the lost writes, or each log in its diverged/, if it still exists",
        Time::from(end.time)
    )
}
