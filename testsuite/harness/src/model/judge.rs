//! Searches, for each key, for an order of its calls in which the model gives the same replies.
//!
//! A command runs at one moment between its send and its reply, so calls that overlap can have run in any order. The search
//! follows the calls in the order of their ends. When a call ends, it must have run, perhaps after some of the calls that are
//! still open. A call without a reply can also be left out. If no choice explains a reply, no correct server can have given it.
//!
//! The search is depth-first, and first tries the order of the ends without the unanswered calls. That is nearly always right,
//! so a history usually costs one pass. Otherwise, the unanswered calls could be tried in every subset. But a state in which
//! fewer of them have run can still do all that the same state with more of them can, so the search skips the second.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fmt::Write;
use std::time::Instant;

use super::command::Action;
use super::expected::{Expected, fencing_token};
use super::history::{Call, Outcome};
use super::record::Key;
use super::rules;
use super::time::{Choices, Clocks, Now, Span};
use crate::nodes::text;

/// A violation shows this many of the calls before it.
const CONTEXT_CALLS: usize = 25;

/// One text for each key whose replies no correct server can have given. Each key must be absent at the start.
pub fn violations(calls: &[Call], clocks: Clocks) -> Vec<String> {
    let Some(origin) = calls.iter().map(|call| call.sent).min() else {
        return Vec::new();
    };
    let mut violations = Vec::new();
    let mut horizons = Vec::new();
    let mut by_key = BTreeMap::<&str, Vec<Timed<'_>>>::new();
    for call in calls {
        let timed = Timed::new(call, origin);
        match &call.outcome {
            Outcome::Refused(_) => {}
            Outcome::TimedOut => violations.push(format!("the node hangs: {}", timed.describe())),
            _ if call.command.action == Action::Horizon => horizons.push(timed),
            _ => by_key.entry(&call.command.key).or_default().push(timed),
        }
    }
    for mut calls in by_key.into_values() {
        // The sort is stable, so a pipeline keeps its order.
        calls.sort_by_key(|timed| (timed.may_run_late(), timed.call.ended));
        let search = Search {
            calls: &calls,
            horizons: &horizons,
            clocks,
        };
        violations.extend(search.run().err());
    }
    violations
}

/// A call with its times in milliseconds since the start of the history.
struct Timed<'a> {
    call: &'a Call,
    span: Span,
}

impl<'a> Timed<'a> {
    fn new(call: &'a Call, origin: Instant) -> Timed<'a> {
        let ms = |time: Instant| i64::try_from((time - origin).as_millis()).expect("a test is short");
        let span = Span {
            min: ms(call.sent),
            max: match call.outcome {
                Outcome::Unknown => Span::ANY.max,
                _ => ms(call.ended) + 1,
            },
        };
        Timed { call, span }
    }

    fn may_run_late(&self) -> bool {
        self.call.outcome == Outcome::Unknown
    }

    fn describe(&self) -> String {
        let outcome = match &self.call.outcome {
            Outcome::Answered(reply) => text(reply).chars().take(220).collect(),
            other => format!("{other:?}"),
        };
        let end = match self.may_run_late() {
            true => String::new(),
            false => self.span.max.to_string(),
        };
        let Call { client, command, .. } = self.call;
        let client = match *client {
            Call::MAIN_CLIENT => "main client".to_owned(),
            number => format!("client {number}"),
        };
        format!("{}..{end} ms, {client}: {command:?} -> {outcome}", self.span.min)
    }
}

/// One state of the search.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
struct Progress {
    /// The calls before this index have run, or were left out.
    next: usize,
    /// The later calls that have run already.
    early: BTreeSet<usize>,
    key: Key,
    /// See [`Now::server_ms`].
    server_ms: i64,
}

/// The search for one key.
struct Search<'a> {
    /// In the order of their ends. The calls that never end come last.
    calls: &'a [Timed<'a>],
    horizons: &'a [Timed<'a>],
    clocks: Clocks,
}

impl Search<'_> {
    fn run(&self) -> Result<(), String> {
        let mut furthest = Progress::default();
        let mut stack = vec![Progress::default()];
        let mut seen = HashMap::<Progress, Vec<BTreeSet<usize>>>::new();
        while let Some(mut progress) = stack.pop() {
            while progress.early.remove(&progress.next) {
                progress.next += 1;
            }
            let Some(ending) = self.calls.get(progress.next).filter(|call| !call.may_run_late()) else {
                return Ok(());
            };
            let is_answered = |index: &usize| self.calls[*index].call.reply().is_some();
            let (early, unanswered) = progress.early.iter().copied().partition(is_answered);
            let known = seen
                .entry(Progress {
                    early,
                    ..progress.clone()
                })
                .or_default();
            if known.iter().any(|fewer| fewer.is_subset(&unanswered)) {
                continue;
            }
            known.push(unanswered);
            if progress.next > furthest.next {
                furthest = progress.clone();
            }
            // The stack reverses the order, so the last push is tried first.
            for index in (progress.next..self.calls.len()).rev() {
                if self.calls[index].call.sent <= ending.call.ended && self.may_run(index, &progress) {
                    let executions = self.execute(index, &progress).into_iter().rev();
                    stack.extend(executions.filter_map(|(_, after)| after));
                }
            }
            if ending.call.reply().is_none() {
                progress.next += 1;
                stack.push(progress);
            }
        }
        Err(self.report(&furthest))
    }

    /// Whether the call has not run yet, but all answered calls that its client has sent before it have.
    fn may_run(&self, index: usize, progress: &Progress) -> bool {
        let has_run = |index: usize| progress.early.contains(&index);
        let client = self.calls[index].call.client;
        let must_precede = |other: usize| {
            let other = self.calls[other].call;
            other.client == client && other.reply().is_some() && other.sent <= self.calls[index].call.sent
        };
        !has_run(index) && (progress.next..index).all(|other| has_run(other) || !must_precede(other))
    }

    /// Each reply that the model can give to a call, with the state after it if that agrees with the history.
    fn execute(&self, index: usize, before: &Progress) -> Vec<(Expected, Option<Progress>)> {
        let Timed { call, span } = self.calls[index];
        // The call runs before the one that is ending.
        let span = Span {
            min: span.min,
            max: span.max.min(self.calls[before.next].span.max),
        };
        let horizon = self.horizon(span);
        let token_ms = call
            .reply()
            .and_then(fencing_token)
            .filter(|_| self.clocks == Clocks::Steady);
        let mut executions = Vec::new();
        let mut choices = Choices::default();
        loop {
            let mut after = before.clone();
            let mut now = Now {
                span,
                horizon,
                server_ms: before.server_ms.max(token_ms.unwrap_or(i64::MIN)),
                clocks: self.clocks,
                choices: &mut choices,
            };
            rules::expire(&mut after.key, &mut now);
            let found = after.key.stored.clone();
            let expected = rules::execute(&mut after.key, &call.command, &mut now);
            let is_possible = match call.reply() {
                Some(reply) => expected.accept(reply, &mut after.key, &mut now),
                // Leaving the call out has the same effect.
                None => after.key.stored != found,
            };
            // A new grant has the time of its token, so it cannot depend on a later one. A retry shows only the log's time.
            let is_timely =
                after.key.stored == found || token_ms.is_none_or(|unix_ms| now.server_ms == unix_ms);
            after.server_ms = now.server_ms;
            after.early.insert(index);
            executions.push((expected, (is_possible && is_timely).then_some(after)));
            if !choices.advance() {
                return executions;
            }
        }
    }

    /// The horizon never falls in a test, so the replies to HORIZON before and after a command enclose it.
    fn horizon(&self, command: Span) -> Span {
        let mut horizon = Span {
            max: command.max,
            ..Span::ANY
        };
        for reading in self.horizons {
            let Some(age_ms) = reading.call.reply().and_then(|reply| reply.as_int()) else {
                continue;
            };
            let shown = reading.span.minus(age_ms.unsigned_abs());
            if reading.span.max <= command.min {
                horizon.min = horizon.min.max(shown.min);
            } else if reading.span.min >= command.max {
                horizon.max = horizon.max.min(shown.max);
            }
        }
        horizon
    }

    fn report(&self, furthest: &Progress) -> String {
        let expected = self.execute(furthest.next, furthest).into_iter();
        let mut report = format!(
            "no order of the calls explains {}\n  in one order, the model has {:?}\n  and expects {:?}\n  the key's calls:",
            self.calls[furthest.next].describe(),
            furthest.key,
            Vec::from_iter(expected.map(|(expected, _)| expected)),
        );
        let ending = self.calls[furthest.next].call;
        let shown = &self.calls[furthest.next.saturating_sub(CONTEXT_CALLS)..];
        for timed in shown.iter().filter(|timed| timed.call.sent <= ending.ended) {
            write!(report, "\n    {}", timed.describe()).expect("a string has room");
        }
        report
    }
}
