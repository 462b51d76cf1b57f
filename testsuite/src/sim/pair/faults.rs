//! The faults of a pair.

use idem_protocol::wal::{SEGMENT_HEADER_BYTES, parse_segment_name};
use idem_wal::storage::Dir;
use idem_wal::storage::sim::SimDisk;

use super::Pair;
use crate::sim::env::Actor;
use crate::sim::network::Plane;
use crate::sim::node::log::Replay;

/// The stored floor must cover each record of this age. The promise says five seconds, which leaves time for a slow disk.
const FLOOR_AGE_MS: u64 = 2000;

impl Pair<'_, '_> {
    pub(super) fn inject_fault(&mut self) -> Result<(), String> {
        let env = &mut self.env;
        env.wake_in(Actor::Faults, 1, 3000);
        let replica = self.joining.second.filter(|_| env.rng.chance(50));
        let mut link = [self.primary, replica.unwrap_or(self.replica)];
        link.rotate_left(env.rng.index(2));
        let ([index, other], until) = (link, env.now + env.rng.pick(&[0, 100, 3000]));
        let may_change_roles = self.is_protected && self.joining.second.is_none();
        let fault = env.rng.below(if may_change_roles {
            8 + 3 * u64::from(env.pair == Some(None))
        } else {
            3
        });
        env.note(format_args!(
            "FAULT {fault} on machine {index} or the primary, until {until}"
        ));
        match fault {
            0 => self.machines[index].kill(env, until),
            1 => self.machines[index].lose_power(env, until),
            2 => env.network.channel(Plane::Data, index, other).cut_until = until,
            3 => {
                self.coverage.mistaken_promotions += 1;
                self.promote(true);
            }
            4 | 5 => self.copy_or_roll_back(until),
            6 | 7 => self.damage_log(until)?,
            _ => self.add_second_replica(),
        }
        Ok(())
    }

    /// Two starts of one copy with the same nonce stand for a virtual machine that is reverted with its memory.
    fn copy_or_roll_back(&mut self, until: u64) {
        let (env, machine) = (&mut self.env, &mut self.machines[self.primary]);
        let Some((copy, seed)) = self.old_copy.take() else {
            let seed = env.rng.chance(60).then(|| env.rng.next());
            if seed.is_some() {
                machine.kill(env, 0);
            }
            env.next_start = seed.map(|seed| (self.primary, seed));
            self.old_copy = Some((machine.disk.image(), seed));
            return;
        };
        machine.kill(env, until);
        machine.disk = SimDisk::from_image(&copy);
        env.next_start = seed.map(|seed| (self.primary, seed));
        if seed.is_some() {
            self.coverage.reverts += 1;
            self.is_revert_unseen.fill(true);
        }
        self.synced[self.primary].clear();
        self.lengths.clear();
    }

    /// Cuts the primary's newest segment, or overwrites its end with zeros.
    fn damage_log(&mut self, until: u64) -> Result<(), String> {
        let (env, old) = (&mut self.env, self.primary);
        let machine = &mut self.machines[old];
        // A machine that is down stores no floor.
        if machine.process.is_none() {
            return Ok(());
        }
        machine.lose_power(env, until);
        let disk = &machine.disk;
        let segments = disk
            .names(Dir::Wal)
            .into_iter()
            .filter(|name| parse_segment_name(name).is_some());
        let newest = segments.max().expect("a log has a segment");
        disk.change(Dir::Wal, &newest, |bytes| {
            let used = bytes.iter().rposition(|byte| *byte != 0).unwrap_or(0);
            let at = SEGMENT_HEADER_BYTES + env.rng.index(used.saturating_sub(SEGMENT_HEADER_BYTES) + 1);
            if env.rng.chance(30) {
                bytes.truncate(at);
            } else {
                bytes[at..].fill(0);
            }
        });
        let (replay, report) = Replay::read(env, disk).map_err(|error| error.to_string())?;
        let old_records = self.lengths.iter().rfind(|(at, _)| at + FLOOR_AGE_MS <= env.now);
        let old_bytes = old_records.map_or(0, |(_, length)| *length);
        // Simulated segments are short, so the damage alone would rarely reach a record that only the floor protects.
        let floor = report
            .control
            .as_ref()
            .map_or(0, |control| control.committed.get());
        if floor < old_bytes as u64 {
            return Err(format!("the stored floor is {floor}, but lsn {old_bytes} is old"));
        }
        if !report.verdict.starts() {
            self.coverage.refused_logs += 1;
            self.promote(false);
            return Ok(());
        }
        if replay.bytes.len() < old_bytes {
            return Err(format!(
                "a start accepts a log that has lost old records at lsn {}",
                report.end_lsn
            ));
        }
        self.synced[old].truncate(replay.bytes.len());
        self.lengths.retain(|(_, length)| *length <= replay.bytes.len());
        Ok(())
    }
}
