//! A start: the verdict, the result files, and the replay.

use idem_engine::Node;
use idem_protocol::control::Role;
use idem_protocol::results::ListedFile;
use idem_protocol::wal::scan;
use idem_results::Params;
use idem_store::disk;
use idem_wal::recovery::{self, rewind};
use idem_wal::storage::sim::SimDisk;

use super::log::{DiskResult, Replay, SimLog, open_params, seeded_open_params};
use super::workers::{Index, Workers};
use crate::sim::env::Env;
use crate::sim::rule::Rule;

/// The live files whose keys a start does not know.
#[derive(Debug, thiserror::Error)]
#[error("the start is refused: {0:?}")]
pub(in crate::sim) struct Refused(pub(in crate::sim) Vec<(ListedFile, idem_results::Fault)>);

/// Opens `disk` in the order of the server. The node is a replica, unless the disk is that of a pair's primary.
pub(in crate::sim) fn open(
    env: &mut Env<'_>,
    machine: usize,
    disk: &SimDisk,
    reused_index: Option<Index>,
) -> DiskResult<(Node, SimLog, Workers)> {
    let (storage, mix) = (disk.storage(), env.mix.store);
    rewind::finish(&storage)?;
    let (
        Replay {
            mut node,
            mut bytes,
            unapplied,
        },
        report,
    ) = Replay::read(env, disk)?;
    let params = Params {
        hash_key: u128::from(env.rng.next()).to_le_bytes(),
        hash_bits: mix.hash_bits,
        part_keys: mix.part_keys,
    };
    let checked = disk::check(&storage, &report, params, reused_index.as_deref()).map_err(Refused)?;
    env.coverage.snapshot_starts += u64::from(report.snapshot.is_some());
    let params = match env.next_start.take_if(|(next, _)| *next == machine) {
        Some((_, seed)) => seeded_open_params(env, seed),
        None => open_params(env),
    };
    let opened = recovery::open(&storage, report, params)?;
    let (mut replay, limit_bytes) = (
        checked.open(&mut node)?,
        mix.settings[machine].result_memory_bytes,
    );
    for (_, raw) in scan::records(&bytes[bytes.len() - unapplied..]) {
        node.recover(raw.end(), raw.time, raw.db, &raw.decode()?);
        if env.rng.chance(10) {
            node.expire_recovered(raw.time);
        }
        if env.rng.chance(30) {
            replay.flush(&mut node, limit_bytes)?;
        }
    }
    let (results, found) = replay.finish(&mut node, limit_bytes)?;
    if let Some(horizon) = opened.new_horizon {
        node.recover_horizon(horizon);
    }
    node.open(opened.end_lsn, opened.log_time, opened.epoch);
    if opened.control.read().role == Role::Primary {
        // The start has appended an EpochStart.
        bytes = Replay::read(env, disk)?.0.bytes;
    } else {
        node.demote();
    }
    node.set_sabotage(env.without.map(Rule::sabotage).unwrap_or_default());
    let log = SimLog::new(opened, storage, bytes);
    let workers = Workers::new(env, machine, &log, results, found);
    Ok((node, log, workers))
}
