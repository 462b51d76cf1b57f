//! Every member has every revealed record on disk, at all times and after every recovery.
//!
//! The other checks see a loss only if the faults then promote the member that lacks the record. The rules allow that
//! promotion at any time, so this check does not wait for it. An old copy is an exception: rule 7 must keep it from
//! the promotion. An unreadable log is the other one, until its copy is committed.

use idem_cluster::register::Register;

use crate::sim::machine::Machine;
use crate::sim::mix::name;

pub(super) fn check(revealed: &[u8], register: &Register, machines: &[Machine]) -> Result<(), String> {
    let (end, lacks) = (revealed.len(), |machine: &Machine| {
        !machine.synced_log().starts_with(revealed)
    });
    if let Some(member) = machines.iter().find(|machine| {
        register.members.contains(&machine.id)
            && !machine.is_rolled_back
            && !machine.is_rotten
            && lacks(machine)
    }) {
        return Err(format!(
            "the disk of member {} lacks revealed records below lsn {end}",
            name(member.id)
        ));
    }
    if machines
        .iter()
        .all(|machine| lacks(machine) && !machine.is_unmounted())
    {
        return Err(format!("no disk has the revealed records below lsn {end}"));
    }
    Ok(())
}
