//! `idemctl shards create`, `add` and `remove`.

use std::collections::BTreeSet;

use idem_protocol::shard::{Layout, MoveStep, SHARDS_MAX, Standing};
use idem_tool_client::deployment::{Connection, Deployment, Target};
use idem_tool_client::dialer::normalize;

use super::steps::{advise_adoption, print_shards, wait_for_links, with_layout};
use crate::exit::{Error, Result};
use crate::output::{IDEMCTL, Output, counted, note};
use crate::shards::{Roster, change, history, wait_for_primary};

/// The other shards still redirect to that address, so a new deployment there would grant their keys again.
const IS_EXPECTED: &str =
    "has the address of a lost shard of a running deployment; use `idemctl shards adopt` there";

const CREATE_HELP: &str = "\
A shard is a server or a cluster that holds a part of the keys. Each key belongs to one of 16,384 slots, and each slot belongs \
to one shard.

Example:
  idemctl shards create 10.0.0.1:6379 10.0.1.1:6379";

#[derive(Debug, clap::Args)]
#[command(after_help = CREATE_HELP)]
pub(crate) struct CreateArgs {
    /// One node of each shard, as HOST:PORT. A shard with keys must be the only one.
    #[arg(required = true, num_args = 1..=SHARDS_MAX)]
    addr: Vec<String>,
    #[command(flatten)]
    connection: Connection,
}

const ADD_HELP: &str = "\
The new shard holds no keys until `idemctl shards rebalance` moves slots to it.

Example:
  idemctl shards add 10.0.2.1:6379 --to 10.0.0.1:6379";

#[derive(Debug, clap::Args)]
#[command(after_help = ADD_HELP)]
pub(crate) struct AddArgs {
    /// One node of the new shard. Repeat the command after a single node has changed its address.
    new: String,
    /// Any node of the deployment.
    #[arg(long, value_name = "ADDR")]
    to: String,
    #[command(flatten)]
    connection: Connection,
}

const REMOVE_HELP: &str = "\
First move the shard's slots to the other shards with `idemctl shards rebalance --drain`.

Example:
  idemctl shards remove 10.0.0.1:6379 10.0.2.1:6379";

#[derive(Debug, clap::Args)]
#[command(after_help = REMOVE_HELP)]
pub(crate) struct RemoveArgs {
    #[command(flatten)]
    target: Target,
    /// The shard's id, at least 8 digits of it, or the address of one of its nodes.
    #[arg(help_heading = None::<&str>)]
    shard: String,
}

pub(super) async fn create(args: CreateArgs, out: Output) -> Result<()> {
    let deployment = Deployment::at(&args.addr.join(","), &args.connection, IDEMCTL)?;
    let mut states = Vec::new();
    for address in deployment.seeds() {
        states.push(wait_for_primary(&deployment.unpinned(), std::slice::from_ref(address), None).await?);
    }
    // The shard with the lowest id names the deployment, and changes first. It thus rejects each other list for that name.
    let name = states
        .iter()
        .map(|state| state.shard)
        .min()
        .expect("clap requires an address");
    deployment.identity.admit(Some(name)).map_err(|_| {
        Error::new(format!(
            "these shards would form the deployment {name}; omit --deployment"
        ))
    })?;
    let mut seen = BTreeSet::new();
    let is_from_earlier_run = |id| {
        states
            .iter()
            .flat_map(|state| &state.record)
            .any(|record| record.layout.standing(id).is_some())
    };
    for state in &states {
        let is_repeated = !seen.insert(state.shard);
        let problem = match &state.record {
            _ if is_repeated => "belongs to a shard that is already listed; name one node of each shard",
            Some(record) if record.restored_from.is_some() => "is restored; use `idemctl shards adopt`",
            Some(record) if record.layout.deployment != name => {
                "already belongs to another deployment; check the address, or empty its directories"
            }
            None if state.expected_shard.is_some_and(|id| !is_from_earlier_run(id)) => IS_EXPECTED,
            None if state.foreign_keys > 0 && states.len() > 1 => {
                "has keys, so it must be the only shard here; add the others afterwards"
            }
            _ => continue,
        };
        return Err(Error::unresolved(format!(
            "{} {problem}; nothing was changed",
            state.dialed
        )));
    }
    let entries = states.iter().map(|state| (state.shard, state.own_entry().nodes));
    let layout = Layout {
        deployment: name,
        ..Layout::new(entries.collect())
    };
    states.sort_by_key(|state| state.shard);
    for state in &states {
        change(&deployment, state, &with_layout("CREATE", &layout)).await?;
    }
    let shards = states.into_iter().map(|state| (state.shard, Ok(state))).collect();
    let mut roster = Roster { layout, shards };
    wait_for_links(&deployment, &mut roster, &Vec::from_iter(seen)).await?;
    print_shards(&roster, out)
}

pub(super) async fn add(args: AddArgs, out: Output) -> Result<()> {
    let deployment = Deployment::at(&args.to, &args.connection, IDEMCTL)?;
    let new = wait_for_primary(&deployment.unpinned(), &[normalize(&args.new, "NEW")?], None).await?;
    let mut roster = Roster::find(&deployment).await?;
    let problem = match &new.record {
        Some(record) if record.restored_from.is_some() => Some("is restored; use `idemctl shards adopt`"),
        Some(record) if record.layout.deployment != roster.layout.deployment => {
            Some("belongs to another deployment; to use it here, empty its directories")
        }
        _ if roster.layout.successor(new.shard).is_some() => Some("was replaced; empty its directories"),
        _ if new
            .expected_shard
            .is_some_and(|id| roster.layout.standing(id).is_none()) =>
        {
            Some(IS_EXPECTED)
        }
        _ if roster
            .answering()
            .any(|state| state.shard == new.shard && state.entry != new.entry) =>
        {
            Some("runs on a copy of another shard's directory; stop it, and empty its directory")
        }
        _ => None,
    };
    if let Some(problem) = problem {
        return Err(Error::unresolved(format!(
            "{} {problem}; nothing was changed",
            new.dialed
        )));
    }
    if let Some(record) = &new.record {
        history::check_addition(&roster, record).map_err(|problem| {
            Error::unresolved(format!(
                "{} and the deployment have different histories: {problem}; nothing was changed. Start the shards that are down. If the shard at --to has missed changes, name another one, or swap the two addresses. A directory from before a restore cannot join",
                new.dialed
            ))
        })?;
        roster.layout.merge(&record.layout);
    }
    let entry = roster
        .layout
        .shards
        .entry(new.shard)
        .or_insert_with(|| new.own_entry());
    entry.set_standing(Standing::Active);
    // The new shard comes first, because it refuses if it has keys. A shard that is down learns from the others.
    let command = with_layout("MERGE", &roster.layout);
    for state in [&new].into_iter().chain(roster.answering()) {
        change(&deployment, state, &command).await?;
    }
    let id = new.shard;
    roster.shards.insert(id, Ok(new));
    wait_for_links(&deployment, &mut roster, &[id]).await?;
    print_shards(&roster, out)
}

pub(super) async fn remove(args: RemoveArgs, out: Output) -> Result<()> {
    let deployment = Deployment::new(&args.target, IDEMCTL)?;
    let mut roster = Roster::find(&deployment).await?;
    let id = roster.named(&args.shard, &[])?;
    // A shard that is down could know of a slot that has moved to this one.
    roster
        .wait_for_answers(&deployment, &[id])
        .await
        .map_err(advise_adoption)?;
    // A shard without slots can be the only way forward for a move.
    if let Some(open) = roster.answering().find_map(|state| {
        state
            .open_move()
            .filter(|open| open.partner == id && open.step != MoveStep::Cleaning)
    }) {
        return Err(Error::unresolved(format!(
            "the shard {id} takes part in the move of {}; wait for its end, or run `idemctl shards adopt` if the shard is lost",
            open.slots
        )));
    }
    let slots = roster.layout.slots.slots_of(id).len() as u64;
    if slots > 0 {
        let slots = counted(slots, "slot");
        return Err(Error::unresolved(format!(
            "the shard {id} owns {slots}; run `idemctl shards rebalance ADDR --drain {id}` first, or `idemctl shards adopt` if it is lost"
        )));
    }
    let mut layout = roster.layout.clone();
    layout
        .shards
        .entry(id)
        .and_modify(|entry| entry.set_standing(Standing::Removed));
    // The shard itself comes first. It refuses during a move, and accepts no move afterwards.
    let mut states = Vec::from_iter(roster.answering());
    states.sort_by_key(|state| state.shard != id);
    for state in states {
        change(&deployment, state, &with_layout("MERGE", &layout)).await?;
    }
    note(format!("the shard {id} is removed; stop its nodes"));
    roster.shards.remove(&id);
    print_shards(&roster, out)
}
