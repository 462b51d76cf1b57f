//! What a merge will do with one source.

use idem_cli::text::Time;
use idem_client::redis;
use idem_protocol::UnixMs;

use super::audit::Listing;
use super::comparison::Comparison;
use super::connection::Failure;
use super::left_out::LeftOut;
use super::offers::{Counts, Offers};
use super::omissions::Omission;
use super::server_log::ServerLog;
use super::target::{Primaries, Target};
use crate::terminal::exit::Result;
use crate::terminal::output::note;

pub(super) struct Preview<'a> {
    pub(super) offers: Offers<'a>,
    pub(super) counts: Counts,
    /// A user who may not read the keys can still merge.
    comparison: Result<Comparison>,
    pub(super) left_out: LeftOut<'a>,
    /// The omissions that do not depend on the servers.
    own_omissions: Vec<Omission>,
}

impl<'a> Preview<'a> {
    pub(super) fn make(
        offers: Offers<'a>,
        left_out: LeftOut<'a>,
        own_omissions: Vec<Omission>,
        target: &mut Target,
    ) -> Result<Preview<'a>> {
        let counts = offers.count()?;
        Ok(Preview {
            comparison: Comparison::make(&offers, &counts, target),
            offers,
            counts,
            left_out,
            own_omissions,
        })
    }

    /// The removals and the parts of this source that the merge leaves out.
    pub(super) fn omissions(&self, target: &mut Target, list: Listing<'_>) -> Vec<Omission> {
        let mut omissions = self.left_out.omissions(target, list);
        omissions.extend(self.own_omissions.iter().cloned());
        omissions.extend(self.offers.unreadable().into_iter().map(Omission::unreadable));
        omissions
    }

    pub(super) fn check_databases(&self, target: &mut Target) -> Result<()> {
        target.each_primary(&self.counts.slots, |primary| {
            for db in &self.counts.databases {
                primary.select(*db).map_err(|failure| match failure {
                    Failure::Rejected(text) => Failure::Rejected(format!(
                        "the source has records in database {db}, but {text}; nothing was changed. Raise `databases`, or pass --prefix"
                    )),
                    other => other,
                })?;
            }
            Ok(())
        })
    }

    pub(super) fn print(&self) {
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
        note!(
            "source: {}, cluster {}, ends at {}",
            self.offers.source().path().display(),
            self.offers.cluster(),
            Time::from(self.offers.end().time)
        );
        note!(
            "  offered: {results} results and {pending} pending operations; commands had removed {undeleted} of them"
        );
        match &self.comparison {
            Ok(comparison) => note!("  compared with the servers: {comparison}"),
            Err(error) => note!("  not compared with the servers: {error}"),
        }
        note!(
            "  left out: {expired} expired since the source's end, {forgotten} standing for a lost record, {released} aborted, {other_keys} other keys"
        );
        if undeleted > 0 {
            note!(
                "  also left out: the other keys that were removed, such as ONCE, LIMIT and records that PERSIST had made unusable"
            );
        }
    }

    /// The time of the source's clock before which the servers may lack operations while the merge runs, or afterwards.
    pub(super) fn horizon(&self, primaries: &Primaries) -> Option<UnixMs> {
        let end = self.offers.end();
        let is_own_log = primaries
            .answering
            .values()
            .any(|info| info.has_log_up_to(end.epoch, end.lsn));
        let other_history_end = (!is_own_log && !self.counts.slots.is_empty()).then_some(end.time);
        // One batch arrives as soon as the horizon would, and the horizon would put every waiting order in doubt.
        let is_quick = self.comparison.as_ref().is_ok_and(Comparison::is_small_undelete)
            && self.offers.unreadable().is_empty();
        self.counts
            .last_removal
            .filter(|_| !is_quick)
            .max(other_history_end)
    }

    pub(super) fn raise_horizon(&self, primaries: &Primaries, target: &mut Target) -> Result<()> {
        let Some(horizon) = self.horizon(primaries) else {
            return Ok(());
        };
        target.each_primary(&self.counts.slots, |primary| {
            let time = primary.shift_from(self.offers.clock_offset_ms()).event(horizon);
            primary.call(redis::cmd("HORIZON").arg("RAISE").arg(time.to_string()))
        })
    }
}
