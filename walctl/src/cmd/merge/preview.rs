//! What a merge will do, and the checks before its first write.

use std::collections::BTreeSet;

use idem_cli::text::Time;
use idem_protocol::{DeploymentId, UnixMs};

use super::connection::Failure;
use super::offers::{Counts, Offers};
use super::target::Target;
use crate::terminal::exit::{Error, Exit, Result};
use crate::terminal::output::note;

pub(super) struct Preview {
    counts: Counts,
    /// The servers may lack operations from before this time of the source's clock.
    horizon: Option<UnixMs>,
    primaries: BTreeSet<String>,
    /// The reasons why the source cannot have what the servers lack.
    pub(super) omissions: Vec<String>,
}

impl Preview {
    pub(super) fn make(
        offers: &Offers<'_>,
        target: &mut Target,
        undelete_since: Option<UnixMs>,
        source_deployment: Option<DeploymentId>,
    ) -> Result<Preview> {
        let counts = offers.count()?;
        let end = offers.end();
        let mut primaries = BTreeSet::new();
        let mut has_source_log = false;
        let mut may_miss_removals = false;
        let mut is_own_cluster = false;
        target.each_primary(&counts.slots, |primary| {
            primaries.insert(primary.address.to_string());
            if primary.has_log_up_to(end.epoch, end.lsn) {
                has_source_log = true;
                may_miss_removals |= primary.may_have_destroyed_after(end.epoch, end.lsn);
            }
            // A shard's log in diverged/ may lack the record that names its deployment.
            is_own_cluster |= primary.info("master_replid").is_some_and(|id| id.starts_with(&offers.cluster().to_string()));
            for db in &counts.databases {
                primary.select(*db).map_err(|failure| match failure {
                    Failure::Rejected(text) => Failure::Rejected(format!("the source has records in database {db}, but {text}; nothing was changed. Raise `databases`, or pass --prefix")),
                    other => other,
                })?;
            }
            Ok(())
        })?;

        let deployment = offers.deployment();
        let is_own = is_own_cluster || deployment == target.deployment();
        if let Some(named) = source_deployment.filter(|named| *named != deployment) {
            let path = offers.source().path().display();
            return Err(Error::Failed(
                Exit::Foreign,
                format!(
                    "{path} belongs to the deployment {deployment}, not to {named}; nothing was changed. Check the path, or pass --source-deployment {deployment}"
                ),
            ));
        }
        if source_deployment.is_none() && !is_own {
            return Err(Error::Failed(
                Exit::Foreign,
                format!(
                    "the source belongs to the deployment {deployment}, and the servers to {}; nothing was changed. If these servers \
                 serve the same callers, as after a restore or a wrong volume, pass --source-deployment {deployment}",
                    target.deployment()
                ),
            ));
        }
        let mut omissions = Vec::new();
        if counts.slots.is_empty() {
            omissions.push(
                "the source offers no record; check its path, and that --prefix is not a pattern".to_owned(),
            );
        }
        // The servers had every record of such a source, so it helps only by showing what they have removed.
        if has_source_log && (undelete_since.is_none() || may_miss_removals) {
            omissions.push(format!(
                "the source is only an earlier part of the servers' own log, so it cannot show a loss after its end at {}. After a \
                 DEL or a flush, merge the primary's own directory with --undelete-since. After a promotion, a failover or a \
                 restore, merge the directory that had the lost writes, or each log in its diverged/",
                Time::from(end.time)
            ));
        } else if let Some(since) = undelete_since.filter(|_| counts.undeleted == 0) {
            omissions.push(format!(
                "the source shows no DEL or flush since {} that has removed an unexpired record; check the time and --prefix, or \
                 merge a backup that reaches further back",
                Time::from(since)
            ));
        }
        let other_history_end = (!has_source_log && !counts.slots.is_empty()).then_some(end.time);
        Ok(Preview {
            horizon: counts.last_removal.max(other_history_end),
            counts,
            primaries,
            omissions,
        })
    }

    pub(super) fn print(&self, offers: &Offers<'_>, target: &Target) {
        let Counts {
            results,
            pending,
            undeleted,
            expired,
            forgotten,
            released,
            other_keys,
            ..
        } = self.counts;
        let source = offers.source();
        let end = offers.end();
        note!(
            "source: {}, deployment {}, ends at {}",
            source.path().display(),
            offers.deployment(),
            Time::from(end.time)
        );
        let primaries = String::from_iter(self.primaries.iter().map(|address| format!("{address}, ")));
        note!("target: {primaries}deployment {}", target.deployment());
        note!(
            "offered: {results} results and {pending} pending operations; a DEL or a flush had removed {undeleted} of them"
        );
        note!(
            "left out: {expired} expired since the source's end, {forgotten} forgotten, {released} released, {other_keys} other keys"
        );
        if undeleted > 0 {
            note!(
                "also left out: the other keys that were removed, such as ONCE, LIMIT and records without a deadline"
            );
        }
        for part in offers.unreadable() {
            note!("unreadable: {part}");
        }
        if let Some(horizon) = self.horizon {
            note!(
                "the horizon first rises to at least {}, which protects callers with created_at",
                Time::from(horizon)
            );
        }
        note!("callers without created_at can run a missing operation until its record arrives");
    }

    pub(super) fn raise_horizon(&self, offers: &Offers<'_>, target: &mut Target) -> Result<()> {
        let Some(horizon) = self.horizon else {
            return Ok(());
        };
        target.each_primary(&self.counts.slots, |primary| {
            let time = primary.shift_from(offers.clock_offset_ms()).event(horizon);
            primary.call(&["HORIZON", "RAISE", &time.to_string()]).map(drop)
        })
    }
}
