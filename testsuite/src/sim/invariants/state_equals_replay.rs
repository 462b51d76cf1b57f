//! At the end of a run, each node's memory equals a replay of its disk.
//!
//! The other checks see only the keys that clients ask a primary for. A replica's wrong state would stay hidden.

use idem_engine::Node;
use idem_engine::digest::digest;

use crate::sim::machine::Machine;
use crate::sim::mix::name;
use crate::sim::node::log::Replay;

pub(in crate::sim) fn check(machine: &mut Machine) -> Result<(), String> {
    let Some(process) = &mut machine.process else {
        return Ok(());
    };
    process.log.write().map_err(|error| error.to_string())?;
    let (replay, _) = Replay::read(&machine.disk);
    let state = |node: &Node| digest(node.keyspace(), node.log_time());
    if replay.bytes != process.log.bytes || state(&replay.node) != state(&process.engine) {
        return Err(format!(
            "the memory of {} differs from its disk",
            name(machine.id)
        ));
    }
    Ok(())
}
