//! The properties of every run, one per file. Each file explains why the other checks do not imply its property.

mod acked_is_durable;
mod completed_has_deadline;
mod deadline_is_exact;
mod epochs_never_fork_silently;
pub(super) mod files_settle;
mod linearizable;
pub(super) mod liveness;
mod log_order;
pub(super) mod no_doubt_without_damage;
mod no_member_loop;
mod no_stale_read;
mod nothing_lost_on_failover;
pub(super) mod one_owner;
mod replica_is_prefix;
mod reply_reveals_only_durable;
mod revealed;
pub(super) mod same_files;
pub(super) mod state_equals_replay;

use idem_cluster::register::Register;
use idem_engine::Session;
use idem_protocol::Lsn;
use idem_protocol::shard::Ownership;
use idem_protocol::wal::scan;

pub(super) use self::linearizable::History;
use super::clients::{Reply, Request};
use super::machine::Machine;
use super::mix::MACHINES;
use super::node::Process;
use super::node::log::SimLog;
use crate::model::Command;

/// A broken invariant.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{invariant}: {detail}")]
pub struct Violation {
    /// The name of its file in `sim/invariants`.
    pub invariant: &'static str,
    /// The node, key or lsn that breaks it.
    pub detail: String,
}

pub(super) fn named(invariant: &'static str, result: Result<(), String>) -> Result<(), Violation> {
    result.map_err(|detail| Violation { invariant, detail })
}

pub(super) fn require(invariant: &'static str, holds: bool, detail: String) -> Result<(), Violation> {
    named(invariant, holds.then_some(()).ok_or(detail))
}

#[derive(Default)]
pub(super) struct Checker {
    pub(super) rejoins: no_member_loop::Rejoins,
    revealed: revealed::Revealed,
    records: epochs_never_fork_silently::Records,
    /// The checked part of each running process's log.
    cursors: [log_order::Cursor; MACHINES],
    /// The register version, the revealed length and the log lengths at the last comparison of the logs.
    compared: (u64, usize, [(usize, usize); MACHINES]),
}

impl Checker {
    pub(super) fn request(&self, id: u64, command: Command, now: u64) -> Request {
        Request {
            id,
            session: Session::default(),
            sent_at: now,
            known_epoch: self.revealed.epoch(),
            command,
        }
    }

    /// Checks the records that a process has recovered, received or appended since the last call.
    pub(super) fn check_records(
        &mut self,
        machine: usize,
        process: Option<&Process>,
    ) -> Result<(), Violation> {
        let cursor = &mut self.cursors[machine];
        let Some(process) = process.filter(|process| process.log.bytes.len() > cursor.end) else {
            return Ok(());
        };
        for (_, raw) in scan::records(&process.log.bytes[cursor.end..]) {
            let record = raw.decode().expect("the engine has applied the record");
            named("log_order", cursor.advance(&raw, &record))?;
            named(
                "completed_has_deadline",
                completed_has_deadline::in_record(&raw, &record),
            )?;
            named(
                "epochs_never_fork_silently",
                self.records.check(cursor.epoch, &raw),
            )?;
        }
        Ok(())
    }

    /// The newest Ownership record that a reply or a hint has revealed.
    pub(super) fn ownership(&self) -> Option<&Ownership> {
        self.revealed.ownership.as_ref()
    }

    fn reveal(&mut self, prefix: &[u8], epoch: u64) -> Result<(), Violation> {
        named(
            "nothing_lost_on_failover",
            nothing_lost_on_failover::in_reply(&self.revealed, prefix),
        )?;
        named("deadline_is_exact", self.revealed.extend(prefix, epoch))
    }

    /// A hint reveals its record to the other shard, as a reply does to a client.
    pub(super) fn check_announcement(&mut self, lsn: Lsn, primary: &Process) -> Result<(), Violation> {
        let log = &primary.log;
        let record = scan::records(&log.bytes[log.prefix(lsn).len()..]).next();
        let (_, raw) = record.expect("the primary has appended the record");
        self.reveal(log.prefix(raw.end()), primary.engine.epoch().number)
    }

    /// Checks a reply as it leaves the primary with `log`.
    pub(super) fn check_reply(&mut self, reply: &Reply, log: &SimLog) -> Result<(), Violation> {
        self.reveal(log.prefix(reply.depends_on), reply.epoch)?;
        named(
            "reply_reveals_only_durable",
            reply_reveals_only_durable::check(reply, log, &self.revealed),
        )?;
        named("no_stale_read", no_stale_read::check(reply))
    }

    /// Runs after every event. `register` is the true one.
    pub(super) fn check_cluster(
        &mut self,
        register: &Register,
        machines: &[Machine],
    ) -> Result<(), Violation> {
        let mut state = (register.version, self.revealed.log.len(), [(0, 0); MACHINES]);
        for (index, machine) in machines.iter().enumerate() {
            if machine.process.is_none() {
                self.cursors[index] = log_order::Cursor::default();
            }
            state.2[index] = (self.cursors[index].end, machine.synced_log().len());
        }
        if std::mem::replace(&mut self.compared, state) == state {
            return Ok(());
        }
        named(
            "nothing_lost_on_failover",
            nothing_lost_on_failover::in_primaries(&self.revealed, machines),
        )?;
        named(
            "acked_is_durable",
            acked_is_durable::check(&self.revealed.log, register, machines),
        )?;
        named("replica_is_prefix", replica_is_prefix::check(machines))
    }
}
