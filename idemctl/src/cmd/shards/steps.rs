//! The steps that several `idemctl shards` commands share.

use idem_client::redis::{self, Cmd};
use idem_protocol::shard::{Layout, ShardId};
use idem_tool_client::deployment::Deployment;
use serde_json::json;

use crate::exit::{Error, Result};
use crate::output::{Output, table, to_json};
use crate::shards::{Roster, retry};

/// `SHARDS CREATE` or `SHARDS MERGE`.
pub(super) fn with_layout(subcommand: &str, layout: &Layout) -> Cmd {
    let mut command = redis::cmd("SHARDS");
    let mut bytes = Vec::new();
    layout.encode(&mut bytes);
    command.arg(subcommand).arg(bytes);
    command
}

/// Adds the way out to an error about a shard that does not answer.
pub(super) fn advise_adoption(error: Error) -> Error {
    error.and("If it runs at a new address, run `idemctl shards add NEW --to ADDR`. If it is lost, name a restored or empty successor for every lost shard in one `idemctl shards adopt`")
}

/// Waits until each shard gets hints from the primaries of the `new` shards, and they from each shard that answers.
/// A blocked peer port would otherwise show only at the first failover or move.
pub(super) async fn wait_for_links(
    deployment: &Deployment,
    roster: &mut Roster,
    new: &[ShardId],
) -> Result<()> {
    retry(deployment, async || {
        roster.refresh(deployment).await;
        let pairs = roster
            .answering()
            .flat_map(|from| roster.answering().map(move |to| (from, to)));
        let mut pairs = pairs.filter(|(from, to)| new.contains(&from.shard) || new.contains(&to.shard));
        let broken =
            pairs.find_map(|(from, to)| Some((from, to, from.unreachable.get(&to.shard.to_string())?)));
        Ok(broken.map_or(Ok(()), |(from, to, reason)| {
            let (from, to) = (&from.dialed, &to.dialed);
            Err(Error::unresolved(format!(
                "the change is made, but {from} has no link to {to}: {reason}"
            )))
        }))
    })
    .await
}

pub(super) fn print_shards(roster: &Roster, out: Output) -> Result<()> {
    let rows = roster.rows().into_iter();
    let rows = Vec::from_iter(
        rows.map(|(id, state, slots)| (id.to_string(), state.map(|state| state.dialed.clone()), slots)),
    );
    if out.is_json {
        return out.lines(rows.iter().map(|(id, primary, slots)| {
            to_json(&json!({ "shard": id, "primary": primary, "slot_count": slots.len(), "slots": slots.to_string() }))
        }));
    }
    let cells = rows.iter().map(|(id, primary, slots)| {
        [
            id.clone(),
            primary.clone().unwrap_or("-".into()),
            slots.len().to_string(),
            slots.to_string(),
        ]
    });
    out.lines(table(["SHARD", "PRIMARY", "SLOTS", "RANGES"], cells))
}
