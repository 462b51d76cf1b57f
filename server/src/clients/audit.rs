//! The audit trail: one log line for each privileged action, with the target `audit`.
//!
//! `commands/audit.rs` and the engine's `node/audit.rs` decide what is privileged. This module writes the lines.
//!
//! A client could fill the disk with these lines, or hide one action among many. Each pair of a user and an action
//! therefore has its own rate limit, and a further line counts what the limit has suppressed. A flood thus hides only the
//! objects of its own user and action, and never that they occurred.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Instant;

use idem_protocol::escape::escape;

use super::log::Throttle;
use crate::os::logging::AUDIT;

/// The lines per second for one user and action. The workers of one machine die together, and are resolved together.
const LINES_MAX: u32 = 1000;

/// The origin of an action.
#[derive(Clone, Debug)]
pub(crate) struct Actor {
    pub(crate) user: String,
    pub(crate) address: SocketAddr,
    /// The connection is idemctl's, so no rate limit applies.
    pub(crate) is_tool: bool,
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
}

impl Action {
    /// A replica, a backup or another node begins to read the data.
    pub(crate) const LINK: Action = Action {
        name: "idemrepl",
        effect: "a replication link was opened",
        db: None,
    };
}

#[derive(Debug)]
struct Window {
    throttle: Throttle,
    /// The address of the last action.
    address: SocketAddr,
}

/// The open windows, by user and action.
#[derive(Debug, Default)]
pub(crate) struct AuditLog(BTreeMap<(String, &'static str), Window>);

impl AuditLog {
    /// Writes one line, or counts it. `object` returns escaped text without a result or a secret.
    pub(crate) fn write(&mut self, actor: &Actor, action: Action, object: impl FnOnce() -> String) {
        if actor.is_tool || self.admits(actor, action.name, Instant::now()) {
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
    }

    fn admits(&mut self, actor: &Actor, name: &'static str, now: Instant) -> bool {
        let window = self.0.entry((actor.user.clone(), name)).or_insert(Window {
            throttle: Throttle::new(LINES_MAX),
            address: actor.address,
        });
        if let Some(count) = window.throttle.take_suppressed(now) {
            write_sum(&actor.user, name, window.address, count);
        }
        window.address = actor.address;
        window.throttle.admits(now)
    }

    /// Sums up and forgets the finished windows. The core calls this about once per second.
    pub(crate) fn report(&mut self, now: Instant) {
        self.close(|throttle| throttle.is_over(now));
    }

    /// Sums up all windows, for a shutdown.
    pub(crate) fn report_all(&mut self) {
        self.close(|_| true);
    }

    fn close(&mut self, is_selected: impl Fn(&Throttle) -> bool) {
        for ((user, name), mut window) in self.0.extract_if(.., |_, window| is_selected(&window.throttle)) {
            if let Some(count) = window.throttle.take_all() {
                write_sum(&user, name, window.address, count);
            }
        }
    }
}

fn write_sum(user: &str, name: &str, address: SocketAddr, count: u64) {
    tracing::info!(
        target: AUDIT,
        user = %escape(user.as_bytes()),
        %address,
        action = as_typed(name),
        count,
        "further actions exceeded the rate limit"
    );
}

/// `CONFIG SET` for `config|set`.
fn as_typed(name: &str) -> String {
    name.replace('|', " ").to_ascii_uppercase()
}
