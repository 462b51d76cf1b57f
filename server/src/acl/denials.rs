//! Failed logins and denied commands, for `ACL LOG` and INFO.

use std::collections::VecDeque;

use idem_engine::request::excerpt;
use idem_protocol::UnixMs;

/// Redis's default for `acllog-max-len`. An entry has less than 5 KB.
const ENTRIES_MAX: usize = 128;

/// As in Redis, a denial joins an equal one among this many newest entries, if that is recent.
const MERGE_ENTRIES: usize = 10;
const MERGE_MS: u64 = 60_000;

/// The kind of a denial.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    /// A login failed.
    Auth,
    /// The user may not run the command.
    Command,
    /// The user may not access a key.
    Key,
    /// The user may not access a channel.
    Channel,
}

impl Reason {
    /// The name in `ACL LOG`.
    pub fn name(self) -> &'static str {
        match self {
            Reason::Auth => "auth",
            Reason::Command => "command",
            Reason::Key => "key",
            Reason::Channel => "channel",
        }
    }
}

/// The result of a failed check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Denial<'a> {
    /// The kind of `object`.
    pub reason: Reason,
    /// The command's name, the key or the channel.
    pub object: &'a [u8],
}

impl Denial<'_> {
    /// The sentence that names the user and the object.
    pub(crate) fn describe(&self, user: &str) -> String {
        let verb = if self.reason == Reason::Command {
            "run"
        } else {
            "access"
        };
        let object = excerpt(self.object);
        let kind = self.reason.name();
        format!("User {user} has no permissions to {verb} the '{object}' {kind}")
    }
}

/// A group of equal denials.
#[derive(Clone, Debug)]
pub(crate) struct Entry {
    pub(crate) id: u64,
    pub(crate) count: u64,
    pub(crate) reason: Reason,
    pub(crate) in_transaction: bool,
    pub(crate) object: String,
    pub(crate) user: String,
    /// The `CLIENT INFO` line of the last client.
    pub(crate) client: String,
    pub(crate) created: UnixMs,
    pub(crate) updated: UnixMs,
}

/// The newest denials, and the totals.
#[derive(Clone, Debug, Default)]
pub struct DenialLog {
    /// Newest first.
    pub(crate) entries: VecDeque<Entry>,
    next_id: u64,
    totals: [u64; 4],
}

impl DenialLog {
    /// The denials since startup or `CONFIG RESETSTAT`.
    pub fn total(&self, reason: Reason) -> u64 {
        self.totals[reason as usize]
    }

    pub(crate) fn reset_totals(&mut self) {
        self.totals.fill(0);
    }

    /// Records a denial. The client chooses `user` and the object, so both are truncated.
    pub(crate) fn record(
        &mut self,
        denial: Denial<'_>,
        user: &[u8],
        in_transaction: bool,
        client: String,
        now: UnixMs,
    ) {
        let reason = denial.reason;
        let object = excerpt(denial.object);
        let user = excerpt(user);
        self.totals[reason as usize] += 1;
        let equal = self.entries.iter().take(MERGE_ENTRIES).position(|old| {
            (old.reason, old.in_transaction, &old.object, &old.user)
                == (reason, in_transaction, &object, &user)
                && now.get().abs_diff(old.updated.get()) <= MERGE_MS
        });
        let (id, count, created) = match equal.and_then(|at| self.entries.remove(at)) {
            Some(old) => (old.id, old.count + 1, old.created),
            None => {
                self.next_id += 1;
                (self.next_id - 1, 1, now)
            }
        };
        self.entries.truncate(ENTRIES_MAX - 1);
        self.entries.push_front(Entry {
            id,
            count,
            reason,
            in_transaction,
            object,
            user,
            client,
            created,
            updated: now,
        });
    }
}
