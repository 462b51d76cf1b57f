//! `idemctl shards rebalance`. The shards run each move; idemctl only begins the next one when all of them are idle.

use std::time::Duration;

use idem_client::redis;
use idem_protocol::shard::{MoveStep, ShardId};
use idem_protocol::slot::SLOT_COUNT;
use idem_tool_client::deployment::{Deployment, Target};
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::steps::print_shards;
use crate::exit::{Error, Result};
use crate::output::{BARS, IDEMCTL, Output, counted, note};
use crate::shards::plan::{self, Planned};
use crate::shards::{POLL_INTERVAL, Roster, room, send};

/// The command gives up after this many failed attempts at one move.
const ATTEMPTS_MAX: u32 = 6;
/// A shard reports the progress of a move as a fraction of this number.
const PROGRESS_END: u64 = 1 << 32;
/// The delay after the first failed attempt. It doubles, so that the attempts outlast a failover.
const RETRY_DELAY: Duration = Duration::from_millis(200);

const HELP: &str = "\
The shards keep serving while their slots move, and idemctl prints a line for each finished move. You can interrupt the command \
and repeat it, because the shards finish a running move by themselves. --timeout limits the time without progress.

Examples:
  idemctl shards rebalance 10.0.0.1:6379 --dry-run
  idemctl shards rebalance 10.0.0.1:6379 --drain 10.0.2.1:6379";

#[derive(Debug, clap::Args)]
#[command(after_help = HELP)]
pub(crate) struct Args {
    #[command(flatten)]
    target: Target,
    /// Move all slots away from this shard, named by its id or an address. Can be repeated.
    #[arg(long, value_name = "SHARD", help_heading = None::<&str>)]
    drain: Vec<String>,
    /// Move at most this many slots at a time. Each move reads the source's result files.
    #[arg(long, value_name = "COUNT", default_value_t = SLOT_COUNT, help_heading = None::<&str>)]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=i64::from(SLOT_COUNT)))]
    move_slots: u16,
    /// Print the moves, and change nothing.
    #[arg(long, help_heading = None::<&str>)]
    dry_run: bool,
    /// Begin although the keys do not seem to fit on a target.
    #[arg(long, help_heading = None::<&str>)]
    force: bool,
}

pub(super) async fn run(args: Args, out: Output) -> Result<()> {
    let deployment = Deployment::new(&args.target, IDEMCTL)?;
    let mut roster = Roster::find(&deployment).await?;
    let drained: Vec<ShardId> = args
        .drain
        .iter()
        .map(|name| roster.named(name, &[]))
        .collect::<Result<_>>()?;
    let plan = |roster: &Roster, slots_max| {
        if let Some(id) = roster
            .shards
            .keys()
            .find(|id| roster.layout.successor(**id).is_some())
        {
            return Err(Error::unresolved(format!(
                "the adoption of the shard {id} was interrupted; repeat `idemctl shards adopt`"
            )));
        }
        plan::rebalance(&roster.layout, &drained, slots_max)
            .ok_or_else(|| Error::new("--drain must leave at least one shard"))
    };
    let mut slots_max = usize::from(args.move_slots);
    let moves = plan(&roster, slots_max)?;
    let slots = moves.iter().map(|next| next.slots.len() as u64).sum::<u64>();
    note(format!(
        "{} with {}",
        counted(moves.len() as u64, "move"),
        counted(slots, "slot")
    ));
    if !args.force {
        room::check(&deployment, &roster, &moves).await?;
    }
    if args.dry_run {
        return moves
            .iter()
            .try_for_each(|next| print_move(next, "would move", out));
    }
    let style = ProgressStyle::with_template("{msg} {wide_bar} {percent}%, {eta} left")
        .expect("the template is valid");
    let bar = BARS
        .add(ProgressBar::new(PROGRESS_END))
        .with_style(style)
        .with_finish(ProgressFinish::AndClear);
    let mut failures = 0;
    wait_until_idle(&deployment, &mut roster, &bar).await?;
    while let Some(next) = plan(&roster, slots_max)?.into_iter().next() {
        let mut command = redis::cmd("SHARDS");
        command
            .arg("MOVE")
            .arg(next.target.to_string())
            .arg(next.slots.to_string());
        let source = roster
            .answering()
            .find(|state| state.shard == next.source)
            .map(|state| state.dialed.clone());
        let sent = send(&deployment, &source.expect("every shard has answered"), &command).await?;
        wait_until_idle(&deployment, &mut roster, &bar).await?;
        if next
            .slots
            .within(&roster.layout.slots.slots_of(next.source))
            .is_empty()
        {
            failures = 0;
            bar.suspend(|| print_move(&next, "moved", out))?;
            continue;
        }
        let reported = roster
            .answering()
            .find(|state| state.shard == next.source)
            .and_then(|state| state.failure.clone());
        let reason = sent.err().map(|error| error.to_string()).or(reported);
        let reason = format!(
            "the move of {} has failed: {}",
            next.slots,
            reason.unwrap_or("the source has failed over".into())
        );
        failures += 1;
        slots_max = slots_max.min(next.slots_after_failure());
        if failures == ATTEMPTS_MAX {
            return Err(Error::unresolved(format!(
                "{reason}; the source keeps these slots"
            )));
        }
        note(format!("{reason}; retrying"));
        sleep(RETRY_DELAY * (1 << (failures - 1))).await;
        wait_until_idle(&deployment, &mut roster, &bar).await?;
    }
    drop(bar);
    if slots > 0 {
        note(
            "check the backup of each shard, because an older copy is missing the keys that its shard has received",
        );
    }
    print_shards(&roster, out)
}

fn print_move(planned: &Planned, verb: &str, out: Output) -> Result<()> {
    let Planned {
        source,
        target,
        slots,
    } = planned;
    let json = json!({
        "source": source.to_string(), "target": target.to_string(),
        "slot_count": slots.len(), "slots": slots.to_string(),
    });
    out.print(&json, format!("{verb} {slots} from {source} to {target}"))
}

/// Waits until every shard answers, and none takes part in a move. Fails after `--timeout` without progress.
async fn wait_until_idle(deployment: &Deployment, roster: &mut Roster, bar: &ProgressBar) -> Result<()> {
    let (mut last, mut changed_at) = (Vec::new(), Instant::now());
    let mut wait = deployment.wait(None);
    loop {
        roster.wait_for_answers(deployment, &[]).await?;
        let busy = Vec::from_iter(
            roster
                .answering()
                .filter_map(|state| Some((state, state.open_move()?))),
        );
        let Some((state, open)) = busy
            .iter()
            .min_by_key(|(_, open)| open.step == MoveStep::Importing)
        else {
            return Ok(());
        };
        bar.set_message(format!("{} {} slots", open.step.name(), open.slots.len()));
        if open.step == MoveStep::Moving {
            bar.set_position(state.progress);
        }
        // Without a terminal, there is no bar.
        if bar.is_hidden() {
            let text = format!("{} moves the slots {}", state.dialed, open.slots);
            wait.report([(open.id.to_string(), text)]);
        }
        let now = Vec::from_iter(
            busy.iter()
                .map(|(state, open)| (open.id, open.step, state.progress)),
        );
        if now != last {
            (last, changed_at) = (now, Instant::now());
        } else if changed_at.elapsed() >= deployment.patience() {
            let unreachable = busy.iter().flat_map(|(state, _)| state.unreachable.values());
            let reasons = String::from_iter(unreachable.map(|reason| format!("; {reason}")));
            return Err(Error::unresolved(format!(
                "the move of {} stays at `{}` on {}{reasons}. It continues without idemctl; run `idemctl status`",
                open.slots,
                open.step.name(),
                state.dialed
            )));
        }
        sleep(POLL_INTERVAL).await;
    }
}
