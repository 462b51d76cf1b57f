//! `idemctl resolve --prefix`: selects abandoned operations, shows a preview, asks, and applies the decisions in batches.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::{Stream, StreamExt};
use idem_tool_client::deployment::Deployment;
use idem_tool_client::primary::Primary;
use tokio::time::{Instant, timeout_at};

use super::action::{Action, Decision, Outcome};
use super::args::Args;
use super::batch::Applier;
use super::cutoff::exclude_later;
use super::decider::Decider;
use super::evidence::{ADVICE, Evidence, UNPROVEN};
use super::names::Names;
use super::preview::preview;
use crate::confirm::confirm;
use crate::exit::{Error, Exit, Result};
use crate::operation::Operation;
use crate::output::{IDEMCTL, Output, counted, duration, key_word, note};
use crate::result;
use crate::scan::{Found, Query, scan};

/// One run handles this many operations, to bound the memory.
const OPERATIONS_MAX: usize = 1_000_000;
const BATCH_OPERATIONS_MAX: usize = 1000;
/// A batch ends once its results have this size.
const BATCH_BYTES: usize = 1 << 20;
/// A decision waits this long for others, so that a slow program's answers take effect soon.
const BATCH_DELAY_MAX: Duration = Duration::from_millis(100);
/// The preview mentions `--rate` if it makes the run take this long.
const NOTABLE_ASKING_MS: u64 = 10_000;

pub(super) async fn resolve_many(args: &Args, prefix: &[u8], out: Output) -> Result<Exit> {
    if args.ask.is_some()
        && !args.stream
        && prefix
            .last()
            .is_some_and(|byte| byte.is_ascii_alphanumeric() || !byte.is_ascii())
    {
        return Err(Error::wrong_flag(
            "with --ask, --prefix must be empty or end with an ASCII separator, such as `order:`",
        ));
    }
    let query = Query {
        db: args.db,
        prefix,
        only_abandoned: true,
        name: args.name()?,
        ages_ms: args.ages_ms()?,
        limit: OPERATIONS_MAX,
    };
    let encryption = args.key_file.read()?;
    let result = args
        .completed
        .as_deref()
        .map(|path| result::read(path, args.raw, args.content_type.as_deref()))
        .transpose()?;
    let mut primary = Primary::find(Deployment::new(&args.target, IDEMCTL)?).await?;
    let mut found = scan(&mut primary, &query).await?;
    explain_exclusions(&mut primary, &query, &found).await?;
    if let Some(time_ms) = args.abandoned_before {
        exclude_later(&primary, &mut found, time_ms).await?;
    }
    if args.postpone.is_some() {
        exclude_sliding(&mut found);
    }
    if args.ask.is_some() && query.name.is_none() {
        Names::of(&found.operations).require_one()?;
    }

    let selected = &found.operations;
    if let (Some(bytes), Some(first)) = (&result, selected.first()) {
        result::encode_checked(first.attempt(), bytes.clone(), args.response(), args.raw)
            .map_err(Error::new)?;
    }
    if args.postpone.is_none() && !selected.is_empty() {
        note(preview(selected, result.is_none()).join("\n  "));
        let asking_ms = selected.len() as u64 * 1000 / u64::from(args.rate);
        if args.ask.is_some() && asking_ms >= NOTABLE_ASKING_MS {
            note(format!(
                "the questions take at least {} at --rate {}",
                duration(asking_ms),
                args.rate
            ));
        }
        if let Some(gap) = &found.gap {
            note(format!(
                "the selection is missing the operations of a shard: {gap}"
            ));
        }
        // With a program, a dry run continues, because only the answers show what would happen.
        if args.dry_run && args.ask.is_none() {
            found.check_gap()?;
            return Ok(Exit::fine_if(found.is_complete()));
        }
        if !args.dry_run && !args.yes {
            confirm(&question(args, selected.len()))?;
        }
    }

    let mut tally = Tally::default();
    let decider = Decider::new(args, prefix, result.as_deref())?;
    let applier = Applier::new(primary, encryption.as_ref(), args.dry_run);
    let ran = decide_and_apply(args, selected, &decider, applier, &mut tally, out).await;
    decider.finish().await;
    note(tally.summary(&found));
    ran.map_err(|error| error.and("The remaining operations stay pending, and a second run is safe"))?;
    found.check_gap()?;
    Ok(Exit::fine_if(tally.resolved == found.total))
}

/// Names the abandoned operations that the operator may have expected in the selection.
async fn explain_exclusions(primary: &mut Primary, query: &Query<'_>, found: &Found) -> Result<()> {
    if found.other_names > 0 {
        let count = counted(found.other_names, "abandoned operation");
        note(match query.name {
            Some([]) => format!("--unnamed excludes {count} with a name"),
            _ => format!("--name excludes {count} without that name"),
        });
    }
    if found.without_age > 0 {
        note(format!(
            "--older-than and --newer-than exclude {} without KEEP, whose age is unknown",
            counted(found.without_age, "abandoned operation")
        ));
    }
    if found.outside_ages > 0 {
        note(format!(
            "--older-than and --newer-than exclude {} with another creation time",
            counted(found.outside_ages, "abandoned operation")
        ));
    }
    if found.total + found.other_names > 0 || query.prefix.is_empty() || query.ages_ms.is_some() {
        return Ok(());
    }
    let any_prefix = Query {
        db: query.db,
        prefix: b"",
        only_abandoned: true,
        name: None,
        ages_ms: None,
        limit: 1,
    };
    let others = scan(primary, &any_prefix).await?;
    if let Some(other) = others.operations.first() {
        let count = counted(others.total, "abandoned operation");
        let example = key_word(&other.key);
        note(format!(
            "--prefix is not a pattern, and it excludes {count}, such as {example}"
        ));
    }
    Ok(())
}

/// The server lets only a retry postpone a sliding deadline.
fn exclude_sliding(found: &mut Found) {
    let excluded = found.retain(|operation| !operation.is_sliding());
    if excluded > 0 {
        note(format!(
            "--postpone excludes {}, whose deadline only a retry postpones",
            counted(excluded, "failed request")
        ));
    }
}

fn question(args: &Args, count: usize) -> String {
    let operations = counted(count as u64, "operation");
    match (&args.ask, &args.completed) {
        (Some(_), _) => format!("resolve {operations} as the program answers"),
        (_, Some(_)) => format!("complete {operations} with the same result"),
        (None, None) => format!("abort {operations}"),
    }
}

async fn decide_and_apply(
    args: &Args,
    operations: &[Operation],
    decider: &Decider<'_>,
    mut applier: Applier<'_>,
    tally: &mut Tally,
    out: Output,
) -> Result<()> {
    let evidence = Evidence::new(args.derive.as_deref());
    let decide = async |operation| -> Result<Option<Decision>> {
        let id = evidence.id_of(operation);
        let decision = decider.decide(operation, id.as_deref()).await?;
        Ok(match args.ask {
            Some(_) => evidence.judge(operation, decision),
            None => Some(decision),
        })
    };
    let mut remaining = Vec::from_iter(operations);
    loop {
        let decisions = futures_util::stream::iter(remaining)
            .map(async |operation| Some((operation, decide(operation).await.transpose()?)))
            .buffer_unordered(decider.concurrency())
            .filter_map(std::future::ready);
        apply_in_batches(decisions, &mut applier, tally, out).await?;
        // The withheld answers can be hours old by now, so after the proof the program is asked again.
        remaining = evidence.take_withheld();
        if remaining.is_empty() {
            return Ok(());
        }
        if !evidence.is_proven() {
            let unproven = |operation| (operation, Outcome::unresolved("unknown", UNPROVEN));
            tally.print(Vec::from_iter(remaining.into_iter().map(unproven)), out)?;
            note(ADVICE);
            return Ok(());
        }
    }
}

async fn apply_in_batches<'a>(
    mut decisions: impl Stream<Item = (&'a Operation, Result<Decision>)> + Unpin,
    applier: &mut Applier<'_>,
    tally: &mut Tally,
    out: Output,
) -> Result<()> {
    loop {
        let mut batch = Batch::default();
        let has_more = batch.fill(&mut decisions).await;
        // The answers before a program's failure are valid.
        let applied = applier.apply_all(batch.actions, &mut batch.outcomes).await;
        tally.print(batch.outcomes, out)?;
        applied?;
        if !has_more? {
            return Ok(());
        }
    }
}

#[derive(Default)]
struct Batch<'a> {
    actions: Vec<(&'a Operation, Action)>,
    /// The operations without an action.
    outcomes: Vec<(&'a Operation, Outcome)>,
}

impl<'a> Batch<'a> {
    /// Returns whether `decisions` may have more.
    async fn fill(
        &mut self,
        decisions: &mut (impl Stream<Item = (&'a Operation, Result<Decision>)> + Unpin),
    ) -> Result<bool> {
        let deadline = Instant::now() + BATCH_DELAY_MAX;
        let mut bytes = 0;
        while self.actions.len() + self.outcomes.len() < BATCH_OPERATIONS_MAX && bytes < BATCH_BYTES {
            let Ok(next) = timeout_at(deadline, decisions.next()).await else {
                break;
            };
            let Some((operation, decision)) = next else {
                return Ok(false);
            };
            match decision? {
                Ok(action) => {
                    bytes += action.result_bytes();
                    self.actions.push((operation, action));
                }
                Err(reason) => self
                    .outcomes
                    .push((operation, Outcome::unresolved("unknown", reason))),
            }
        }
        Ok(true)
    }
}

/// Counts the outcomes that it has printed.
#[derive(Default)]
struct Tally {
    by_outcome: BTreeMap<&'static str, u64>,
    resolved: u64,
}

impl Tally {
    /// Prints one line per key. The server's log drops lines at this rate, so these are the only complete list.
    fn print(&mut self, outcomes: Vec<(&Operation, Outcome)>, out: Output) -> Result<()> {
        for (_, outcome) in &outcomes {
            *self.by_outcome.entry(outcome.outcome).or_default() += 1;
            self.resolved += u64::from(outcome.is_resolved);
        }
        let lines = outcomes
            .iter()
            .map(|(operation, outcome)| outcome.line(operation.db, &operation.key, out));
        out.lines(lines)
    }

    fn summary(&self, found: &Found) -> String {
        let counts: String = self
            .by_outcome
            .iter()
            .map(|(outcome, count)| format!(", {count} {outcome}"))
            .collect();
        let rest = if found.is_complete() {
            ""
        } else {
            "; run the command again for the rest"
        };
        format!(
            "{} found{counts}{rest}",
            counted(found.total, "abandoned operation")
        )
    }
}
