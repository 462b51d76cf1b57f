//! `idemctl shards adopt`: gives the slots of dead shards to restored or empty ones.
//!
//! A slot with two owners grants each of its keys twice, and an adoption can cause that in two ways. First, the dead shard may
//! only be slow. idemctl therefore refuses while one of its nodes answers, or a living shard still has a link to it. That
//! check comes after all waits, because a shard can return during a wait.
//!
//! Second, a backup does not know which slots its shard has given away or received since, and a move may be open. Only the
//! living shards know, so all of them must answer, and the change has three steps:
//!
//! 1. Every living shard commits the successors of the dead ones. It then ignores them, and ends its move with them. The living
//!    shards come first, so that one of them refuses a second successor before a new shard has changed.
//! 2. idemctl merges the layouts of all living shards again. No slot can leave or reach a dead shard any more.
//! 3. Each new shard takes the slots that this layout gives to its dead one.
//!
//! [`adoption::plan`] finds the remaining work in the layout, so a second run finishes an interrupted one. With `--all-lost`,
//! idemctl knows only the shards in the backups' layouts, and relies on the operator's word that no other one lives.

use futures_util::future::join_all;
use idem_client::redis;
use idem_protocol::shard::ShardId;
use idem_tool_client::deployment::{Connection, Deployment};
use idem_tool_client::dialer::{describe, is_denied, normalize};

use super::steps::{advise_adoption, print_shards, wait_for_links, with_layout};
use crate::exit::{Error, Result};
use crate::output::{IDEMCTL, Output, note};
use crate::shards::adoption::{self, Pair};
use crate::shards::{Roster, ShardState, addresses, ask, change, history, wait_for_primary};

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
    /// No shard is alive. A living shard that the backups do not know would keep its slots, and run their operations too.
    #[arg(long, conflicts_with = "to")]
    all_lost: bool,
    #[command(flatten)]
    connection: Connection,
}

pub(super) async fn run(args: Args, out: Output) -> Result<()> {
    if !args.replaces.is_empty() && args.replaces.len() != args.new.len() {
        return Err(Error::wrong_flag(
            "give --replaces once for each NEW, or not at all",
        ));
    }
    let deployment = Deployment::at(
        args.to.as_ref().unwrap_or(&args.new[0]),
        &args.connection,
        IDEMCTL,
    )?;
    let mut news = Vec::new();
    for address in &args.new {
        news.push(wait_for_primary(&deployment.unpinned(), &[normalize(address, "NEW")?], None).await?);
    }
    let first = match news.iter().find(|new| args.all_lost && new.record.is_some()) {
        Some(restored) => restored.clone(),
        None => wait_for_primary(&deployment, deployment.seeds(), None).await?,
    };
    // A backup lacks the shards that were added later.
    if !args.all_lost && first.restored_from().is_some() {
        return Err(Error::new(
            "--to must name a living shard, and not a restored one; without any, pass --all-lost",
        ));
    }
    let dialed = first.dialed.clone();
    let mut roster = Roster::of(first)?;
    deployment
        .identity
        .admit(Some(roster.layout.deployment))
        .map_err(|error| Error::new(format!("{dialed}: {}", describe(&error))))?;
    roster.refresh(&deployment).await;
    for record in news.iter().filter_map(|new| new.record.as_ref()) {
        if record.layout.deployment != roster.layout.deployment {
            return Err(Error::unresolved(format!(
                "the shard {} belongs to another deployment; restore a backup of this one, or use an empty shard",
                record.shard
            )));
        }
        // The plan refuses a replaced shard.
        if record.restored_from.is_none() && roster.layout.successor(record.shard).is_none() {
            history::check_outsider(&roster, record).map_err(|problem| {
                Error::unresolved(format!(
                    "{problem}; restore its directory first. Nothing was changed"
                ))
            })?;
        }
        // A backup can know of a move that no living shard has heard of.
        roster.layout.merge(&record.layout);
    }
    roster.refresh(&deployment).await;
    let new_ids = Vec::from_iter(news.iter().map(|new| new.shard));
    let mut candidates = Vec::new();
    for (index, new) in news.iter().enumerate() {
        let named = args.replaces.get(index).map(|name| roster.named(name, &new_ids));
        candidates.push((new, named.transpose()?));
    }
    let plan = |roster: &Roster| adoption::plan(&roster.layout, &candidates).map_err(Error::unresolved);
    let dead = Vec::from_iter(plan(&roster)?.0.iter().map(|pair| pair.dead));
    roster
        .wait_for_answers(&deployment, &dead)
        .await
        .map_err(advise_adoption)?;

    // The new answers can name another successor.
    let (pairs, layout) = plan(&roster)?;
    roster.wait_for_answers(&deployment, &dead).await?;
    for pair in &pairs {
        check_dead(&deployment, &roster, pair.dead, &news).await?;
    }
    history::check_adoption(&roster, &new_ids, &layout).map_err(|problem| {
        Error::unresolved(format!(
            "a backup and the living shards have different histories: {problem}; restore the backup with the --to-time of the other shards. Nothing was changed"
        ))
    })?;
    for Pair { new, missing, .. } in pairs.iter().filter(|pair| !pair.missing.is_empty()) {
        note(format!(
            "warning: {} has no data for the slots {missing}, so all their operations can run again",
            new.dialed
        ));
    }
    for state in roster.answering().chain(&news) {
        change(&deployment, state, &with_layout("MERGE", &layout)).await?;
    }
    roster.layout = layout;
    roster
        .shards
        .extend(news.iter().map(|new| (new.shard, Ok(new.clone()))));
    roster.wait_for_answers(&deployment, &[]).await?;
    for Pair { new, dead, .. } in &pairs {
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

/// A node that only lacks a majority, or is loading, can serve again at any moment.
async fn check_dead(
    deployment: &Deployment,
    roster: &Roster,
    dead: ShardId,
    news: &[ShardState],
) -> Result<()> {
    let reused = Vec::from_iter(news.iter().flat_map(ShardState::addresses));
    let nodes = addresses(&roster.layout.shards[&dead])
        .into_iter()
        .filter(|address| !reused.contains(address));
    let answers = join_all(nodes.map(async |address| match ask(deployment, &address).await {
        Ok(state) => (state.shard == dead).then_some(address),
        Err(error) => (error.code().is_some() || is_denied(&error)).then_some(address),
    }));
    let by_idemctl = answers.await.into_iter().flatten().next();
    let sees_it = |state: &&ShardState| {
        let knows_it = state
            .record
            .as_ref()
            .is_some_and(|record| record.layout.current().any(|(id, _)| id == dead));
        // A restored shard has no links before its adoption.
        knows_it && state.restored_from().is_none() && !state.unreachable.contains_key(&dead.to_string())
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
