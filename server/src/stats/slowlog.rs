//! The in-memory slow log that `SLOWLOG GET` returns.
//!
//! Arguments are truncated as in Redis, and passwords are redacted.
//! Durations cover execution only, without waiting for the disk or the client.

use std::collections::VecDeque;

use idem_protocol::command::args::is;
use idem_protocol::resp::Args;

use crate::config::table::{Kind, OPTIONS};

/// Maximum arguments per entry. If there are more, the last one states how many were omitted.
const ARGS_MAX: usize = 32;
/// Maximum bytes per argument.
const ARG_BYTES_MAX: usize = 128;
/// As in Redis by default. Each entry uses up to 5 kB.
const ENTRIES_MAX: usize = 128;

/// One slow command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SlowCommand {
    /// A sequence number from 0. A reset does not restart it.
    pub id: u64,
    /// The completion time in Unix seconds.
    pub seconds: u64,
    /// The duration in microseconds.
    pub usec: u64,
    /// The command name and its truncated arguments.
    pub args: Vec<Vec<u8>>,
    /// The client's address.
    pub address: String,
    /// The client's name, or empty.
    pub name: Vec<u8>,
}

/// The most recent slow commands.
#[derive(Clone, Debug, Default)]
pub struct SlowLog {
    entries: VecDeque<SlowCommand>,
    next_id: u64,
}

impl SlowLog {
    /// The number of entries.
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// Whether there are no entries.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// The entries, newest first.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &SlowCommand> {
        self.entries.iter()
    }

    /// Adds an entry and drops the oldest one from a full log.
    pub fn push(&mut self, args: Args<'_>, usec: u64, seconds: u64, address: String, name: &[u8]) {
        let entry = SlowCommand {
            id: self.next_id,
            seconds,
            usec,
            args: shortened(args),
            address,
            name: name.to_vec(),
        };
        self.next_id += 1;
        self.entries.push_front(entry);
        self.entries.truncate(ENTRIES_MAX);
    }

    /// Removes all entries.
    pub fn clear(&mut self) {
        self.entries = VecDeque::new();
    }
}

/// Copies the arguments, truncated and redacted.
fn shortened(args: Args<'_>) -> Vec<Vec<u8>> {
    let shown_count = if args.len() > ARGS_MAX {
        ARGS_MAX - 1
    } else {
        args.len()
    };
    let mut shown: Vec<Vec<u8>> = (0..shown_count)
        .map(|index| {
            let argument = args.get(index).unwrap_or_default();
            if is_secret(args, index) {
                return b"(redacted)".to_vec();
            }
            match argument.get(..ARG_BYTES_MAX) {
                Some(front) if argument.len() > ARG_BYTES_MAX => {
                    let rest = format!("... ({} more bytes)", argument.len() - ARG_BYTES_MAX);
                    [front, rest.as_bytes()].concat()
                }
                _ => argument.to_vec(),
            }
        })
        .collect();
    if shown_count < args.len() {
        shown.push(format!("... ({} more arguments)", args.len() - shown_count).into_bytes());
    }
    shown
}

/// Whether an argument may be a credential. A mistyped call can have one anywhere, so only known words are shown.
pub(crate) fn is_secret(args: Args<'_>, index: usize) -> bool {
    let named = |at: usize, word| args.get(at).is_some_and(|argument| is(argument, word));
    let option = |at: usize| OPTIONS.iter().find(|row| named(at, row.name));
    match index {
        0 => false,
        1 => named(0, "AUTH") || (named(0, "HELLO") && !named(1, "2") && !named(1, "3")),
        _ if named(0, "HELLO") => !named(index, "AUTH") && !named(index, "SETNAME"),
        _ if named(0, "CONFIG") && named(1, "SET") => match index % 2 {
            0 => option(index).is_none(),
            _ => option(index - 1).is_none_or(|row| row.kind == Kind::Secret),
        },
        // COMMAND GETKEYS can contain any command.
        _ => ["AUTH", "ACL", "COMMAND", "SENTINEL"]
            .iter()
            .any(|word| named(0, word)),
    }
}

#[cfg(test)]
mod tests {
    use idem_protocol::resp::Args;

    use super::SlowLog;

    fn push(log: &mut SlowLog, args: &[&[u8]]) {
        log.push(Args::from(args), 7, 1000, "127.0.0.1:9".to_owned(), b"me");
    }

    fn newest(log: &SlowLog) -> Vec<String> {
        let entry = log.iter().next().unwrap();
        entry
            .args
            .iter()
            .map(|arg| String::from_utf8_lossy(arg).into_owned())
            .collect()
    }

    #[test]
    fn arguments_are_truncated() {
        let mut log = SlowLog::default();
        let long = vec![b'x'; 129];
        push(&mut log, &[b"SET", &long[..128], &long]);
        let shown = newest(&log);
        assert_eq!(
            (shown[1].as_bytes(), shown[2].as_str()),
            (
                &long[..128],
                format!("{}... (1 more bytes)", "x".repeat(128)).as_str()
            )
        );
        for (count, shown, last) in [
            (32, 32, "k"),
            (33, 32, "... (2 more arguments)"),
            (1000, 32, "... (969 more arguments)"),
        ] {
            let mut args: Vec<&[u8]> = vec![b"k"; count];
            args[0] = b"DEL";
            push(&mut log, &args);
            let found = newest(&log);
            assert_eq!((found.len(), found[shown - 1].as_str()), (shown, last), "{count}");
        }
    }

    #[test]
    fn passwords_are_redacted() {
        let mut log = SlowLog::default();
        for (line, expected) in [
            ("AUTH hunter2", "AUTH (redacted)"),
            ("auth me hunter2", "auth (redacted) (redacted)"),
            (
                "HELLO 3 AUTH me hunter2 SETNAME x",
                "HELLO 3 AUTH (redacted) (redacted) SETNAME (redacted)",
            ),
            (
                "hello 3 SETNAME x auth me hunter2",
                "hello 3 SETNAME (redacted) auth (redacted) (redacted)",
            ),
            (
                "config set timeout 1 RequirePass hunter2",
                "config set timeout 1 RequirePass (redacted)",
            ),
            ("ACL SETUSER me >hunter2", "ACL SETUSER (redacted) (redacted)"),
            ("HELLO 3 me hunter2", "HELLO 3 (redacted) (redacted)"),
            ("HELLO hunter2", "HELLO (redacted)"),
            (
                "CONFIG SET primary-auth hunter2",
                "CONFIG SET (redacted) (redacted)",
            ),
            (
                "CONFIG SET timeout requirepass hunter2",
                "CONFIG SET timeout requirepass (redacted)",
            ),
            (
                "COMMAND GETKEYS AUTH hunter2",
                "COMMAND GETKEYS (redacted) (redacted)",
            ),
            ("SET AUTH me", "SET AUTH me"),
        ] {
            let words: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
            push(&mut log, &words);
            assert_eq!(newest(&log).join(" "), expected);
        }
    }
}
