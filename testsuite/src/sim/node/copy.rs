//! A whole copy of a primary, as it arrives.

use idem_protocol::control::{Control, Role};
use idem_protocol::repl::Hello;
use idem_protocol::wal::snapshot_name;
use idem_protocol::{Epoch, NodeId};
use idem_replica::follower::Step;
use idem_replica::history::newest_epoch;
use idem_wal::storage::Dir;
use idem_wal::storage::sim::SimDisk;

use super::log::{DiskResult, Parts, copied_disk};
use crate::sim::env::Env;

pub(super) struct IncomingCopy {
    machine: usize,
    node: NodeId,
    /// The newest epoch of the log that the copy replaces.
    old_epoch: Epoch,
    parts: Parts,
    /// The primary's lead over the local wall clock, from the first heartbeat.
    clock_offset_ms: Option<i64>,
    is_complete: bool,
}

impl IncomingCopy {
    pub(super) fn new(machine: usize, node: NodeId, old_epoch: Epoch) -> IncomingCopy {
        IncomingCopy {
            machine,
            node,
            old_epoch,
            parts: Parts::default(),
            clock_offset_ms: None,
            is_complete: false,
        }
    }

    /// Writes the copy once it reaches the end that the primary's hello has named. Returns the time at which it is
    /// synced, and its disk.
    pub(super) fn receive(
        &mut self,
        env: &mut Env<'_>,
        primary: &Hello,
        step: Step,
    ) -> DiskResult<Option<(u64, SimDisk)>> {
        let parts = &mut self.parts;
        match step {
            Step::Continue(_) => {}
            Step::Time(time) => {
                let lead_ms = time.get().cast_signed() - env.wall_time(self.machine).get().cast_signed();
                self.clock_offset_ms.get_or_insert(lead_ms);
            }
            Step::Snapshot { start, .. } => {
                parts.snapshot = Some(start);
                parts.files.push((Dir::Snap, snapshot_name(start), Vec::new()));
            }
            Step::ResultFile { id, .. } => parts.files.push((Dir::Results, id.name(), Vec::new())),
            Step::FileData(bytes) => parts.files.last_mut().expect("a file has begun").2.extend(bytes),
            Step::Records(new) => parts.records.extend(new),
            step => unreachable!("the follower orders the steps: {step:?}"),
        }
        let end = parts.snapshot.unwrap_or_default().get() + parts.records.len() as u64;
        let is_due = !self.is_complete && end >= primary.durable.get();
        let Some(clock_offset_ms) = self.clock_offset_ms.filter(|_| is_due) else {
            return Ok(None);
        };
        self.is_complete = true;
        let control = Control {
            node: self.node,
            cluster: primary.cluster,
            role: Role::ClusterNode,
            newest_epoch: newest_epoch(primary).max(self.old_epoch),
            clock_offset_ms,
            ..Control::default()
        };
        // The first copies of a cluster are small.
        let longest = env.mix.noise.copy_ms.min(primary.durable.get());
        let synced_at = env.now + env.rng.between(0, longest);
        Ok(Some((
            synced_at,
            copied_disk(env, control, parts, primary.durable)?,
        )))
    }
}
