//! `idemctl shards adopt`.
//!
//! 1. Every living shard commits the successors of the dead ones. It then ignores them, and ends its move with them.
//! 2. idemctl merges the layouts of all living shards again. No slot can leave or reach a dead shard any more.
//! 3. Each new shard takes the slots that this layout gives to its dead one.

use futures_util::future::join_all;
use idem_client::redis;
use idem_protocol::shard::{ShardId, SlotSet, Standing};

use super::{advise_adoption, entry_of, print_shards, wait_for_links, with_layout};
use crate::deployment::{Connection, Deployment};
use crate::dialer::normalize;
use crate::exit::{Error, Result};
use crate::output::{Output, note};
use crate::shards::{Roster, State, addresses, ask, change, wait_for_primary};

const HELP: &str = "\
Operations that the dead shard recorded after its backup can run again. With an empty shard, all of its operations can.

The command needs an answer from every other shard, and refuses while a node of the dead shard answers. If several \
shards are dead, name all their successors in one command.

Examples:
  idemctl shards adopt 10.0.0.7:6379 --replaces 4f0c2a9e --to 10.0.0.1:6379
  idemctl shards adopt 10.0.1.1:6379 10.0.1.2:6379 10.0.1.3:6379 --all-lost";

#[derive(Debug, clap::Args)]
#[command(after_help = HELP)]
pub(crate) struct Args {
    /// One node of each restored or empty shard.
    #[arg(required = true, value_delimiter = ',')]
    new: Vec<String>,
    /// The dead shard's id or address, once for each NEW. The default is the shard that NEW was restored from.
    #[arg(long, value_name = "SHARD")]
    replaces: Vec<String>,
    /// Any node of a living shard.
    #[arg(long, value_name = "ADDR", required_unless_present = "all_lost")]
    to: Option<String>,
    /// No shard is alive. A living shard that the backups do not know would keep its slots, and grant their keys too.
    #[arg(long, conflicts_with = "to")]
    all_lost: bool,
    #[command(flatten)]
    connection: Connection,
}

pub(super) async fn run(args: Args, out: Output) -> Result<()> {
    if !args.replaces.is_empty() && args.replaces.len() != args.new.len() {
        return Err(Error::new("give --replaces once for each NEW, or not at all"));
    }
    let deployment = Deployment::at(args.to.as_ref().unwrap_or(&args.new[0]), &args.connection)?;
    let mut news = Vec::new();
    for address in &args.new {
        news.push(wait_for_primary(&deployment, &[normalize(address, "NEW")?], None).await?);
    }
    let mut roster = Roster::find(&deployment).await?;
    // A backup lacks the shards that were added later.
    let first = wait_for_primary(&deployment, deployment.seeds(), None).await?;
    if !args.all_lost && first.record.is_some_and(|record| record.restored_from.is_some()) {
        return Err(Error::new(
            "--to must name a living shard, and not a restored one; without any, pass --all-lost",
        ));
    }
    for record in news.iter().filter_map(|new| new.record.as_ref()) {
        if record.layout.deployment != roster.layout.deployment {
            return Err(Error::unresolved(format!(
                "the shard {} belongs to another deployment",
                record.shard
            )));
        }
        // A backup can know of a move that no living shard has heard of.
        roster.layout.merge(&record.layout);
    }
    roster.refresh(&deployment).await;
    let new_ids = Vec::from_iter(news.iter().map(|new| new.shard));
    let pairs = pair(&args, &news, &roster, &new_ids)?;
    let dead = Vec::from_iter(pairs.iter().map(|(_, dead)| *dead));
    for id in &dead {
        check_dead(&deployment, &roster, *id, &news).await?;
    }
    roster
        .wait_for_answers(&deployment, &dead)
        .await
        .map_err(advise_adoption)?;

    for (new, dead) in &pairs {
        let layout = &mut roster.layout;
        warn_of_missing_slots(
            new,
            &layout
                .slots
                .select(|assignment| layout.heir(assignment.owner) == *dead),
        );
        let entry = layout.shards.entry(new.shard).or_insert_with(|| entry_of(new));
        entry.set_standing(Standing::Active);
        layout
            .shards
            .entry(*dead)
            .and_modify(|entry| entry.set_standing(Standing::Replaced(new.shard)));
    }
    // The first living shard refuses a second successor, before a new shard has changed.
    for state in roster.answering().chain(&news) {
        change(&deployment, state, &with_layout("MERGE", &roster.layout)).await?;
    }
    roster
        .shards
        .extend(news.iter().map(|new| (new.shard, Ok(new.clone()))));
    roster.wait_for_answers(&deployment, &dead).await?;
    for (new, dead) in &pairs {
        change(&deployment, new, &with_layout("MERGE", &roster.layout)).await?;
        change(
            &deployment,
            new,
            redis::cmd("SHARDS").arg("ADOPT").arg(dead.to_string()),
        )
        .await?;
    }
    wait_for_links(&deployment, &mut roster, &new_ids).await?;
    note("begin a new backup of each new shard");
    print_shards(&roster, out)
}

/// A backup has no key of the slots that its shard has received later, not even older keys.
fn warn_of_missing_slots(new: &State, slots: &SlotSet) {
    let backup = new
        .record
        .as_ref()
        .and_then(|record| Some(record.layout.slots.slots_of(record.restored_from?)));
    let missing = slots.without(&backup.unwrap_or_default());
    if !missing.is_empty() {
        note(format!(
            "warning: {} has no data for the slots {missing}, so all their operations can run again",
            new.dialed
        ));
    }
}

/// Each new shard with its dead one. Omits a shard that an earlier run has finished.
fn pair<'a>(
    args: &Args,
    news: &'a [State],
    roster: &Roster,
    new_ids: &[ShardId],
) -> Result<Vec<(&'a State, ShardId)>> {
    let mut pairs: Vec<(&State, ShardId)> = Vec::new();
    for (index, new) in news.iter().enumerate() {
        let restored_from = new.record.as_ref().and_then(|record| record.restored_from);
        let named = args
            .replaces
            .get(index)
            .map(|name| roster.named(name, new_ids))
            .transpose()?;
        let has_slots = !new.owned().is_empty();
        let (layout, dead) = (&roster.layout, named.or(restored_from));
        let rival = dead
            .map(|dead| (dead, layout.heir(dead)))
            .filter(|(dead, heir)| ![*dead, new.shard].contains(heir));
        let problem = match dead {
            _ if layout.successor(new.shard).is_some() => "is replaced itself".to_owned(),
            _ if let Some((dead, heir)) = rival => {
                format!(
                    "is too late: {heir} has replaced {dead}. If that shard is lost too, name it with --replaces"
                )
            }
            None if has_slots => continue,
            None => "is not restored; name the dead shard with --replaces".to_owned(),
            Some(dead) if has_slots && !roster.shards.contains_key(&dead) => continue,
            Some(_) if has_slots => "already owns slots".to_owned(),
            Some(_) if new.record.is_none() && new.foreign_keys > 0 => {
                "has keys, but not from a shard".to_owned()
            }
            Some(dead) if restored_from.is_some_and(|old| layout.heir(old) != layout.heir(dead)) => {
                format!("does not have the data of {dead} or of its predecessors")
            }
            Some(dead)
                if pairs
                    .iter()
                    .any(|(other, taken)| *taken == dead || other.shard == new.shard) =>
            {
                "repeats a shard of an earlier argument".to_owned()
            }
            Some(dead) => {
                pairs.push((new, dead));
                continue;
            }
        };
        return Err(Error::unresolved(format!(
            "{} {problem}; nothing was changed",
            new.dialed
        )));
    }
    Ok(pairs)
}

/// A node that only lacks a majority, or is loading, can serve again at any moment.
async fn check_dead(deployment: &Deployment, roster: &Roster, dead: ShardId, news: &[State]) -> Result<()> {
    let reused = Vec::from_iter(news.iter().flat_map(State::addresses));
    let nodes = addresses(&roster.layout.shards[&dead])
        .into_iter()
        .filter(|address| !reused.contains(address));
    let answers = join_all(
        nodes.map(async |address| match ask(&deployment.dialer, &address).await {
            Ok(state) => (state.shard == dead).then_some(address),
            Err(error) => error.code().map(|_| address),
        }),
    );
    let by_idemctl = answers.await.into_iter().flatten().next();
    let sees_it = |state: &&State| {
        let knows_it = state
            .record
            .as_ref()
            .is_some_and(|record| record.layout.current().any(|(id, _)| id == dead));
        knows_it && !state.silent.contains_key(&dead.to_string())
    };
    let by_shard = roster
        .answering()
        .find(sees_it)
        .map(|state| format!("the peer port, for {}", state.dialed));
    match by_idemctl.or(by_shard) {
        Some(place) => Err(Error::unresolved(format!(
            "the shard {dead} answers at {place}; stop all its nodes first. Nothing was changed"
        ))),
        None => Ok(()),
    }
}
