//! Decides whether a cluster node runs a command. Commands that reveal no data never come here.

use idem_protocol::Lsn;

use super::overview::Overview;
use crate::failover::Service;

// Clients resend a command after NOREPLICAS or LOADING, so only this check before the execution may reply with them.
const TOO_FEW_MEMBERS: &str = "NOREPLICAS Too few members of the cluster are in reach; the command was not executed. NODES shows their state.";
const UNCONFIRMED: &str = "NOREPLICAS This node was a primary and has not caught up with the cluster; the command was not executed.";
const CONFLICT: &str = "NOREPLICAS This node is in conflict with the cluster's history; the command was not executed. Its log has the details.";
const NO_COPY: &str =
    "LOADING This node has no copy of the cluster's data yet. NODES shows the state of the cluster.";
const WITNESS: &str = "ERR This node is a witness and holds no data. NODES shows the primary.";

/// A command's use of the data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// The command only reads.
    Read,
    /// The command may write.
    Write,
    /// EXEC.
    Transaction,
}

/// The treatment of one command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Admission {
    /// The engine gets the command. On a replica, it rejects a write with READONLY.
    Run,
    /// The command waits for [`Effect::ResumeClients`](super::Effect::ResumeClients).
    Pause,
    /// The command gets this error.
    Refuse(&'static str),
}

impl Overview<'_> {
    pub(crate) fn admit(self, access: Access, appended: Lsn) -> Admission {
        match (self.service, access) {
            (Some(Service::Open), _) => Admission::Run,
            (Some(Service::Paused), _) => Admission::Pause,
            (Some(Service::Refusing | Service::TimedOut), _) => Admission::Refuse(TOO_FEW_MEMBERS),
            (None, _) if self.has_conflict => Admission::Refuse(CONFLICT),
            (None, Access::Read) if self.is_witness() => Admission::Refuse(WITNESS),
            (None, Access::Read) if appended == Lsn::ZERO => Admission::Refuse(NO_COPY),
            (None, Access::Read | Access::Transaction) if self.may_be_outdated => {
                Admission::Refuse(UNCONFIRMED)
            }
            (None, _) => Admission::Run,
        }
    }
}
