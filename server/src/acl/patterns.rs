//! A user's key patterns or channel patterns.

use idem_protocol::command::args::{Glob, is};
use idem_protocol::command::{CommandId, Route};
use idem_protocol::resp::Args;

/// The limits bound the work per key.
const PATTERNS_MAX: usize = 1024;
const PATTERN_BYTES_MAX: usize = 1024;

pub(super) const SYNTAX_ERROR: &str = "Syntax error";

/// Returns `bytes` if the users file can hold them as one word.
pub(super) fn word(bytes: &[u8]) -> Option<&str> {
    let is_separator = |byte: &u8| matches!(byte, 0 | b'\t'..=b'\r' | b' ');
    std::str::from_utf8(bytes)
        .ok()
        .filter(|_| !bytes.iter().any(is_separator))
}

/// The access that a pattern grants or a command needs. EXISTS needs neither right, but still a matching pattern.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Access {
    read: bool,
    write: bool,
}

impl Access {
    pub(super) const FULL: Access = Access {
        read: true,
        write: true,
    };

    pub(super) const READ: Access = Access {
        read: true,
        write: false,
    };

    /// Parses the letters between `%` and `~`.
    pub(super) fn parse(letters: &[u8]) -> Option<Access> {
        let has = |letter: u8| letters.iter().any(|other| other.eq_ignore_ascii_case(&letter));
        let is_valid = !letters.is_empty() && letters.iter().all(|letter| b"RWrw".contains(letter));
        is_valid.then(|| Access {
            read: has(b'R'),
            write: has(b'W'),
        })
    }

    /// The access that a call needs to each of its keys.
    pub(super) fn needed(route: Route, args: Args<'_>) -> Access {
        let mut needed = Access {
            read: false,
            write: false,
        };
        for flag in route.spec.keys_of(route.subcommand).access {
            match *flag {
                "access" => needed.read = true,
                "insert" | "update" | "delete" => needed.write = true,
                _ => {}
            }
        }
        if route.spec.id == CommandId::Set {
            needed.read = args.tail(3).iter().any(|option| is(option, "GET"));
        }
        needed
    }

    fn with(self, other: Access) -> Access {
        Access {
            read: self.read || other.read,
            write: self.write || other.write,
        }
    }
}

#[derive(Clone, Debug)]
struct Pattern {
    text: String,
    glob: Glob,
    access: Access,
}

#[derive(Clone, Debug)]
pub(super) struct Patterns {
    /// `allkeys` or `allchannels`.
    pub(super) is_full: bool,
    list: Vec<Pattern>,
}

impl Patterns {
    pub(super) fn new(is_full: bool) -> Patterns {
        Patterns {
            is_full,
            list: Vec::new(),
        }
    }

    pub(super) fn add(&mut self, pattern: &[u8], mut access: Access) -> Result<(), &'static str> {
        let text = word(pattern).ok_or(SYNTAX_ERROR)?;
        if let Some(known) = self.list.iter_mut().find(|known| known.text == text) {
            access = access.with(known.access);
            known.access = access;
        } else if self.list.len() == PATTERNS_MAX || text.len() > PATTERN_BYTES_MAX {
            return Err("A user can have at most 1024 patterns of a kind, each of at most 1024 bytes");
        } else {
            self.list.push(Pattern {
                text: text.to_owned(),
                glob: Glob::new(pattern, false),
                access,
            });
        }
        // `%RW~*` prints as `~*`. A saved file with a pattern after that would not load.
        if text == "*" && access == Access::FULL {
            *self = Patterns::new(true);
        }
        Ok(())
    }

    /// As in Redis, a single pattern must grant all of the `needed` access.
    pub(super) fn allows(&self, name: &[u8], needed: Access) -> bool {
        let grants =
            |pattern: &Pattern| pattern.access.with(needed) == pattern.access && pattern.glob.matches(name);
        self.is_full || self.list.iter().any(grants)
    }

    /// Whether a client may subscribe to `pattern`. Matching is not enough: `a?` matches the wider pattern `a*`.
    pub(super) fn contains(&self, pattern: &[u8]) -> bool {
        self.is_full || self.list.iter().any(|known| known.text.as_bytes() == pattern)
    }

    /// The rules that build this set. `sigil` is `~` or `&`.
    pub(super) fn rules(&self, sigil: char) -> String {
        if self.is_full {
            return format!("{sigil}*");
        }
        let rules = self
            .list
            .iter()
            .map(|Pattern { text, access, .. }| match (access.read, access.write) {
                (true, true) => format!("{sigil}{text}"),
                (true, false) => format!("%R{sigil}{text}"),
                (false, _) => format!("%W{sigil}{text}"),
            });
        rules.collect::<Vec<_>>().join(" ")
    }
}
