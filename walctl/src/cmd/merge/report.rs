//! The end of a merge's output: its figures, one verdict, and one next step.
//!
//! The verdict and the exit code answer one question: can records still be missing? An operator or a script resumes the workers
//! on "no", so nothing else may hide a "yes", not even a list of second charges.

use std::path::{Path, PathBuf};

use idem_cli::text::Time;
use idem_protocol::UnixMs;

use super::omissions::{Omission, Reason};
use super::sender::Totals;
use crate::terminal::exit::{Exit, Result};
use crate::terminal::output::{Output, note, object};

/// A file with keys for the operator.
pub(super) struct List {
    pub(super) path: PathBuf,
    pub(super) count: usize,
}

pub(super) struct Report {
    pub(super) totals: Totals,
    /// The duplicates and the overwritten keys.
    pub(super) list: Option<List>,
    /// The entries of `list` under which the servers have no readable record.
    pub(super) overwritten: usize,
    pub(super) corrections: Option<List>,
    /// If this is false, a read has failed, and `corrections` can be incomplete.
    pub(super) has_compared_results: bool,
    /// The operator has passed `--no-undelete`.
    pub(super) skips_deletions: bool,
    pub(super) omissions: Vec<Omission>,
    /// The time of the newest source's last record.
    pub(super) source_end: UnixMs,
    /// The time of its last BEGIN, COMPLETE or ABORT.
    pub(super) last_operation: Option<UnixMs>,
    /// See [`lost_log_end`](super::coverage::lost_log_end).
    pub(super) lost_log_end: Option<UnixMs>,
    /// The sources are the servers' own log, which shows only deletions.
    pub(super) is_own_log: bool,
}

impl Report {
    pub(super) fn print(mut self, out: &mut Output) -> Result<Exit> {
        self.omissions.extend(self.overwritten_keys());
        self.omissions.sort();
        self.omissions.dedup();
        if self.totals.stored_pending > 0 {
            note!("some records are pending; `idemctl pending` lists those that no worker completes");
        }
        if self.totals.stored_results > 0 {
            note!("a stored result is as the source had it, so repeat any later correction or erasure of it");
        }

        let shown = |path: &Path| path.display().to_string();
        let figures = object! {
            stored_results: self.totals.stored_results,
            stored_pending: self.totals.stored_pending,
            unchanged: self.totals.unchanged,
            listed: self.list.as_ref().map_or(0, |list| list.count),
            list: self.list.as_ref().map(|list| shown(&list.path)),
            corrections: self.has_compared_results.then(|| self.corrections.as_ref().map_or(0, |list| list.count)),
            corrections_list: self.corrections.as_ref().map(|list| shown(&list.path)),
        };
        let (verdict, next) = (self.verdict(), self.next_step());
        let reasons = String::from_iter(self.omissions.iter().map(|omission| format!("{omission}\n")));
        let text = format!("{figures}\n\n{reasons}Verdict: {verdict}\nNext: {next}");
        let conclusion = object! {
            verdict: if self.omissions.is_empty() { "complete" } else { "incomplete" },
            source_end_ms: self.source_end.get(),
            last_operation_ms: self.last_operation.map(UnixMs::get),
            lost_log_end_ms: self.lost_log_end.filter(|_| !self.omissions.is_empty()).map(UnixMs::get),
            reasons: self.omissions,
            next: next,
        };
        out.json_or_text(&figures.and(conclusion), text)?;
        Ok(match (self.omissions.is_empty(), &self.list) {
            (false, _) => Exit::Incomplete,
            (true, Some(_)) => Exit::MayHaveRunTwice,
            (true, None) => Exit::Clean,
        })
    }

    fn overwritten_keys(&self) -> Option<Omission> {
        let list = self.list.as_ref().filter(|_| self.overwritten > 0)?;
        let detail = format!(
            "{} keys in {} have another value or an unreadable result on the servers",
            self.overwritten,
            list.path.display()
        );
        let next = "Follow \"Overwritten keys\" in undo-a-deletion.md, because deleting an unreadable one can hide a second run.";
        Some(Omission::new(Reason::Overwritten, detail, next))
    }

    fn verdict(&self) -> String {
        let mut verdict = match (self.omissions.is_empty(), self.lost_log_end) {
            (true, _) if self.is_own_log => {
                "No record is missing. The source is the servers' own log, so this covers only deletions."
                    .to_owned()
            }
            (true, _) => format!(
                "No record is missing. The source's last record is from {}, and its last operation {}.",
                Time::from(self.source_end),
                self.last_operation
                    .map_or("is not in its log".to_owned(), |time| format!(
                        "from {}",
                        Time::from(time)
                    ))
            ),
            (false, Some(end)) => format!(
                "Records can still be missing. walctl has seen the lost log only up to {}.",
                Time::from(end)
            ),
            (false, None) => "Records can still be missing.".to_owned(),
        };
        if let Some(list) = self.list.as_ref().filter(|list| list.count > self.overwritten) {
            verdict += &format!(
                " {} operations may have run twice; see {}.",
                list.count - self.overwritten,
                list.path.display()
            );
        }
        if let Some(List { path, count }) = &self.corrections {
            verdict += &format!(
                " {count} results were corrected or erased on one side; see {}.",
                path.display()
            );
        }
        if !self.has_compared_results {
            verdict += " walctl could not read all results of the servers, and may have missed corrections or erasures.";
        }
        if self.skips_deletions {
            verdict += " This does not cover the deletions that --no-undelete has left out.";
        }
        verdict
    }

    fn next_step(&self) -> String {
        let resume = if !self.has_compared_results {
            "Remove the cause of the failed read, such as a user without +get, and repeat the merge. Then resume the workers"
        } else if self.corrections.is_some() {
            "Follow \"After a restore or a merge\" in correct-results.md, and then resume the workers"
        } else {
            "Resume the workers"
        };
        match (self.omissions.first(), &self.list) {
            (Some(first), _) => format!(
                "{} Keep the workers paused meanwhile. Without a better source, see undo-a-deletion.md.",
                first.next
            ),
            (None, Some(_)) => format!("{resume}, and check each listed operation with its provider."),
            (None, None) => format!("{resume}."),
        }
    }
}
