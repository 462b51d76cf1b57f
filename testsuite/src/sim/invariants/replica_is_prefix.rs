//! The log of a following replica is a prefix of its primary's log, byte for byte.
//!
//! `acked_is_durable` covers only members and revealed records. A wrong tail elsewhere would be acknowledged later.

use crate::sim::machine::Machine;
use crate::sim::mix::name;

pub(super) fn check(machines: &[Machine]) -> Result<(), String> {
    for primary in machines.iter().filter_map(Machine::primary) {
        let epoch = primary.engine.epoch();
        for machine in machines {
            if let Some(replica) = &machine.process
                && replica.followed_epoch() == Some(epoch)
                && !primary.log.bytes.starts_with(&replica.log.bytes)
            {
                return Err(format!(
                    "{} follows epoch {epoch} with a different log",
                    name(machine.id)
                ));
            }
        }
    }
    Ok(())
}
