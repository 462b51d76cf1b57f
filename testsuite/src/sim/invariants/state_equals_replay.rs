//! After each start and at the end of a run, a node's state equals a replay of its whole log in memory.
//!
//! The other checks see only the keys that clients ask a primary for. They also count a snapshot as the log that it has
//! replaced. A replica's wrong state, a wrong snapshot or a lost result file would stay hidden.

use idem_engine::Node;
use idem_engine::digest::{digest, digest_with};
use idem_protocol::wal::scan;
use idem_wal::results::ResultReader;
use idem_wal::storage::sim::SimDisk;

use crate::sim::env::Env;
use crate::sim::machine::Machine;
use crate::sim::mix::name;
use crate::sim::node::log::{Replay, empty_node};

/// Checks the memory of a running process.
pub(in crate::sim) fn in_memory(machine: &Machine) -> Result<(), String> {
    match &machine.process {
        Some(process) if !has_state(&process.engine, &machine.disk, &process.log.bytes) => {
            Err(format!("the state of {} differs from its log", name(machine.id)))
        }
        _ => Ok(()),
    }
}

/// Also checks the state that a start would find.
pub(in crate::sim) fn on_disk(env: &mut Env<'_>, machine: &mut Machine) -> Result<(), String> {
    in_memory(machine)?;
    let Some(process) = &mut machine.process else {
        return Ok(());
    };
    process.log.write().map_err(|error| error.to_string())?;
    let (replay, _) = Replay::read(env, &machine.disk).map_err(|error| error.to_string())?;
    if replay.bytes != process.log.bytes || !has_state(&replay.node, &machine.disk, &replay.bytes) {
        return Err(format!(
            "the memory of {} differs from its disk",
            name(machine.id)
        ));
    }
    Ok(())
}

fn has_state(node: &Node, disk: &SimDisk, log: &[u8]) -> bool {
    let mut expected = empty_node(0, false);
    for (_, raw) in scan::records(log) {
        let record = raw.decode().expect("an engine has applied the record");
        expected.recover(raw.end(), raw.time, raw.db, &record);
    }
    // A copy keeps these reads away from the disk's count of operations, which times its next crash.
    let mut reader = ResultReader::new(SimDisk::from_image(&disk.image()).storage());
    let read = |db, key: &[u8], reference| reader.read(db, key, reference).ok();
    digest_with(node.keyspace(), node.log_time(), read) == digest(expected.keyspace(), node.log_time())
}
