//! A primary has every record that its own or an earlier epoch has revealed, and all replies come from one log.
//!
//! `acked_is_durable` trusts the register. This check also covers a primary that is not a member, or no longer one.

use super::revealed::Revealed;
use crate::sim::machine::Machine;
use crate::sim::mix::name;

pub(super) fn in_primaries(revealed: &Revealed, machines: &[Machine]) -> Result<(), String> {
    for machine in machines {
        let Some(primary) = machine.primary() else {
            continue;
        };
        let epoch = primary.engine.epoch().number;
        let end = revealed
            .lengths
            .range(..=epoch)
            .map(|(_, length)| *length)
            .max()
            .unwrap_or(0);
        if !primary.log.bytes.starts_with(&revealed.log[..end]) {
            return Err(format!(
                "{}, the primary of epoch {epoch}, lacks revealed records below lsn {end}",
                name(machine.id)
            ));
        }
    }
    Ok(())
}

pub(super) fn in_reply(revealed: &Revealed, prefix: &[u8]) -> Result<(), String> {
    if !prefix.starts_with(&revealed.log) && !revealed.log.starts_with(prefix) {
        return Err(format!(
            "replies have revealed two different logs below lsn {}",
            prefix.len()
        ));
    }
    Ok(())
}
