//! The audit trail: one log line for each privileged action, with the target `audit`.
//!
//! `commands/audit.rs` and the engine's `node/audit.rs` decide what is privileged. This module writes the lines.
//!
//! An application can cause some of these lines, and could fill the disk with them, or hide one action among many. Each
//! pair of a user and an action therefore has its own rate limit, and a further line counts what the limit has suppressed.
//! A flood thus hides only the objects of its own user and action, and never that they occurred. The actions that only
//! an operator can take have no limit, because each of their objects matters.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use idem_protocol::escape::escape;

use crate::os::logging::AUDIT;

/// The lines per second for one user and action. The workers of one machine die together, and are resolved together.
const LINES_MAX: u64 = 1000;

/// The origin of an action.
#[derive(Clone, Debug)]
pub(crate) struct Actor {
    pub(crate) user: String,
    pub(crate) address: SocketAddr,
}

/// What an actor has done.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Action {
    /// The command's name in the table, such as `config|set`.
    pub(crate) name: &'static str,
    /// The line's message.
    pub(crate) effect: &'static str,
    /// The database of a write.
    pub(crate) db: Option<u8>,
    /// The rate limit applies.
    pub(crate) is_limited: bool,
}

impl Action {
    /// A replica, a backup or another node begins to read the data.
    pub(crate) const LINK: Action = Action {
        name: "idemrepl",
        effect: "a replication link was opened",
        db: None,
        is_limited: true,
    };
}

/// The limited actions of one user and name since the last [`AuditLog::report`].
#[derive(Debug)]
struct Tally {
    count: u64,
    last_address: SocketAddr,
}

#[derive(Debug, Default)]
pub(crate) struct AuditLog(BTreeMap<(String, &'static str), Tally>);

impl AuditLog {
    /// Writes one line, or only counts it. `object` returns escaped text without a result or a secret.
    pub(crate) fn write(&mut self, actor: &Actor, action: Action, object: impl FnOnce() -> String) {
        if action.is_limited {
            let tally = self.0.entry((actor.user.clone(), action.name)).or_insert(Tally {
                count: 0,
                last_address: actor.address,
            });
            tally.count += 1;
            tally.last_address = actor.address;
            if tally.count > LINES_MAX {
                return;
            }
        }
        tracing::info!(
            target: AUDIT,
            user = %escape(actor.user.as_bytes()),
            address = %actor.address,
            action = as_typed(action.name),
            db = action.db,
            object = object(),
            "{}",
            action.effect
        );
    }

    /// Sums up the suppressed lines, and renews the limits. The core calls this once per second, and at the end of a run.
    pub(crate) fn report(&mut self) {
        for ((user, name), tally) in std::mem::take(&mut self.0) {
            if tally.count > LINES_MAX {
                tracing::info!(
                    target: AUDIT,
                    user = %escape(user.as_bytes()),
                    address = %tally.last_address,
                    action = as_typed(name),
                    count = tally.count - LINES_MAX,
                    "further actions exceeded the rate limit"
                );
            }
        }
    }
}

/// `CONFIG SET` for `config|set`.
fn as_typed(name: &str) -> String {
    name.replace('|', " ").to_ascii_uppercase()
}
