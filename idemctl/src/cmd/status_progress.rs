//! Chooses the lines that `status --wait` prints while it waits.
//!
//! A cluster that starts passes through a dozen states within seconds, and the advice for each would lead the operator astray. So a
//! wait begins with one cause, and gives advice only for a problem that lasts, or that cannot end by itself.

use std::time::{Duration, Instant};

use crate::health::{Kind, Problem, Severity};

/// An election and the first copy of an empty log take less.
const ADVICE_AFTER: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(crate) struct Progress {
    /// The kinds of the last status, each with the time since which it has lasted. `None` before the first status.
    since: Option<Vec<(Kind, Instant)>>,
}

impl Progress {
    /// The reasons to report at the time `now`, each as its key and its text.
    pub(crate) fn reasons(&mut self, problems: &[Problem], now: Instant) -> Vec<(String, String)> {
        let problems = problems
            .iter()
            .filter(|problem| problem.severity > Severity::Notice && !problem.is_explained);
        let earlier = self.since.take();
        let since = |problem: &Problem| {
            let known = earlier.iter().flatten().find(|(kind, _)| *kind == problem.kind);
            known.map_or(now, |(_, since)| *since)
        };
        self.since = Some(Vec::from_iter(
            problems.clone().map(|problem| (problem.kind, since(problem))),
        ));

        let is_due = |problem: &&Problem| problem.needs_operator() || now - since(problem) >= ADVICE_AFTER;
        let mut reasons = Vec::from_iter(problems.clone().filter(is_due).map(with_advice));
        if earlier.is_none() && reasons.is_empty() {
            reasons.extend(
                problems
                    .take(1)
                    .map(|problem| (problem.title(), format!("{}: {}", problem.title(), problem.cause))),
            );
        }
        reasons
    }
}

fn with_advice(problem: &Problem) -> (String, String) {
    let Problem { cause, next, .. } = problem;
    let alone = if problem.needs_operator() {
        " Waiting does not end this."
    } else {
        ""
    };
    let title = problem.title();
    (
        format!("{title} {next}"),
        format!("{title}: {cause}{alone} {next}"),
    )
}
