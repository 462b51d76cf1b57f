//! Estimates whether the keys of planned moves fit on their targets. A target also stops an import by itself,
//! but only after the copy has cost both shards work.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use idem_protocol::shard::ShardId;
use idem_tool_client::deployment::Deployment;
use idem_tool_client::dialer::CONNECT_TIMEOUT;
use idem_tool_client::survey::Info;
use indicatif::HumanBytes;

use super::plan::Planned;
use super::{Roster, addresses};
use crate::exit::{Error, Result};
use crate::output::note;

/// A target keeps twice its reserve free, and the reserve grows by twice the memory in use.
const DISK_PER_MEMORY_BYTE: u64 = 4;

/// Checks every data node of each target that answers. The estimate assumes that a source's slots have equal sizes.
pub(crate) async fn check(deployment: &Deployment, roster: &Roster, moves: &[Planned]) -> Result<()> {
    let mut needs = BTreeMap::<ShardId, (u64, u64)>::new();
    for source in roster.answering() {
        let Some((memory, disk)) = info(deployment, &source.dialed).await.as_ref().and_then(size) else {
            note(format!(
                "the size of {} is unknown, so its keys may not fit on their target",
                source.dialed
            ));
            continue;
        };
        for planned in moves
            .iter()
            .filter(|planned| planned.source == source.shard && source.keys > 0)
        {
            let share = |bytes| bytes * planned.slots.len() as u64 / source.owned().len().max(1) as u64;
            let need = needs.entry(planned.target).or_default();
            *need = (need.0 + share(memory), need.1 + share(disk));
        }
    }
    for (target, (memory, disk)) in needs {
        let nodes = addresses(&roster.layout.shards[&target]);
        let infos = join_all(nodes.iter().map(|address| info(deployment, address))).await;
        for (address, info) in nodes.iter().zip(infos) {
            let Some(info) = info else {
                note(format!(
                    "{address} does not answer, so the keys may not fit there when it returns"
                ));
                continue;
            };
            for (need, room, what, cure) in [
                (
                    memory,
                    info.shard_memory_room_bytes,
                    "memory",
                    "raise its maxmemory or its container's limit",
                ),
                (disk, info.shard_disk_room_bytes, "disk", "free space there"),
            ] {
                if let Some(room) = room.filter(|room| *room < need) {
                    return Err(Error::unresolved(format!(
                        "{address} would receive about {} for its {what}, and has room for {}; nothing was moved. \
                         Add a shard or {cure}. If the estimate is too high, pass --force: the target stops an \
                         import when its space is short",
                        HumanBytes(need),
                        HumanBytes(room)
                    )));
                }
            }
        }
    }
    Ok(())
}

/// The memory and the disk space that all keys of a shard need on a target.
fn size(info: &Info) -> Option<(u64, u64)> {
    let resident = info.results_in_memory_bytes?;
    let memory = info.used_memory_dataset?.saturating_sub(resident);
    Some((
        memory,
        info.results_on_disk_bytes? + resident + DISK_PER_MEMORY_BYTE * memory,
    ))
}

async fn info(deployment: &Deployment, address: &str) -> Option<Info> {
    Some(deployment.connect(address, CONNECT_TIMEOUT).await.ok()?.1)
}
