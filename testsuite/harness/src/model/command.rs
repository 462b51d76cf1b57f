//! The commands that the model knows.

use std::fmt;

/// A Unix time in milliseconds that is decades ahead of every clock. It is the deadline of each merged result.
pub const FAR_FUTURE_MS: u64 = 4_000_000_000_000;
/// The deadline of a kept record.
pub(super) const ETERNAL_MS: u64 = (1 << 48) - 1;
/// A merged pending record is kept with this TTL. Its creation, its BEGIN and the end of its hold are all at
/// [`DISTANT_PAST_MS`].
pub(super) const MERGED_TTL_MS: u64 = 1_800_000;
pub(super) const DISTANT_PAST_MS: u64 = 1;

/// The two tokens that identify one attempt to run an operation.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Attempt {
    /// Identifies the request.
    pub fingerprint: String,
    /// Identifies the attempt.
    pub owner: String,
}

/// A result or a string. It repeats its name, so that a swapped or damaged part shows, and a history stays small.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Payload {
    name: String,
    bytes: usize,
}

impl Payload {
    /// A payload of `bytes` bytes, or of the name's length if that is more. The name must have no dot.
    pub fn new(name: &str, bytes: usize) -> Payload {
        Payload {
            name: name.to_owned(),
            bytes: bytes.max(name.len()),
        }
    }

    pub(super) fn len(&self) -> usize {
        self.bytes
    }

    /// The bytes that a client sends.
    pub fn to_bytes(&self) -> Vec<u8> {
        let unit = format!("{}.", self.name);
        let mut bytes = unit.repeat(self.bytes.div_ceil(unit.len())).into_bytes();
        bytes.truncate(self.bytes);
        bytes
    }
}

/// The arguments of BEGIN after the owner. `docs/reference/idem.md` explains them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[expect(missing_docs, reason = "the fields have the names of the options")]
pub struct Begin {
    pub ttl_ms: u64,
    pub hold_ms: Option<u64>,
    pub has_keep: bool,
    pub is_sliding: bool,
    pub age_ms: Option<u64>,
    pub repeat_ms: Option<u64>,
    pub is_retryable: bool,
    pub has_fence: bool,
    pub label: Label,
}

/// The arguments of NAME and NOTE. Each is one word, or empty to leave its option out.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[expect(missing_docs, reason = "the fields have the names of the options")]
pub struct Label {
    pub name: &'static str,
    pub note: &'static str,
}

impl Label {
    /// The end of a packed pending record.
    pub(super) fn packed(self) -> Vec<u8> {
        if self == Label::default() {
            return Vec::new();
        }
        let name_bytes = u16::try_from(self.name.len()).expect("a name has at most 256 bytes");
        [
            &name_bytes.to_le_bytes(),
            self.name.as_bytes(),
            self.note.as_bytes(),
        ]
        .concat()
    }
}

impl Begin {
    /// A BEGIN without options.
    pub fn plain(ttl_ms: u64) -> Begin {
        Begin {
            ttl_ms,
            ..Begin::default()
        }
    }

    /// A BEGIN as the libraries send it: with HOLD, KEEP, RETRYABLE and FENCE.
    pub fn of_library(ttl_ms: u64, hold_ms: u64) -> Begin {
        Begin {
            hold_ms: Some(hold_ms),
            has_keep: true,
            is_retryable: true,
            has_fence: true,
            ..Begin::plain(ttl_ms)
        }
    }

    fn words(self) -> Vec<String> {
        let mut words = vec![self.ttl_ms.to_string()];
        let durations = [
            ("HOLD", self.hold_ms),
            ("AGE", self.age_ms),
            ("REPEAT", self.repeat_ms),
        ];
        for (name, ms) in durations {
            if let Some(ms) = ms {
                words.extend([name.to_owned(), ms.to_string()]);
            }
        }
        let flags = [
            ("KEEP", self.has_keep),
            ("SLIDING", self.is_sliding),
            ("RETRYABLE", self.is_retryable),
            ("FENCE", self.has_fence),
        ];
        for (name, is_set) in flags {
            if is_set {
                words.push(name.to_owned());
            }
        }
        for (name, text) in [("NAME", self.label.name), ("NOTE", self.label.note)] {
            if !text.is_empty() {
                words.extend([name.to_owned(), text.to_owned()]);
            }
        }
        words
    }
}

/// What a command does with its key. All durations are milliseconds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// IDEM BEGIN.
    Begin(Attempt, Begin),
    /// IDEM COMPLETE.
    Complete(Attempt, Payload),
    /// IDEM ABORT.
    Abort(Attempt),
    /// IDEM EXTEND with HOLD.
    ExtendHold(Attempt, u64),
    /// IDEM EXTEND with TTL.
    ExtendTtl(Attempt, u64),
    /// IDEM INSPECT.
    Inspect,
    /// IDEMMERGE.
    Merge {
        /// The attempt in the other history.
        attempt: Attempt,
        /// Its result. Without one, the offer is a kept record that was abandoned long ago.
        result: Option<Payload>,
        /// The owner for SUPERSEDE.
        supersede: Option<String>,
    },
    /// SET, with PXAT if it has a Unix time. That time must outlast the test.
    Set(Payload, Option<u64>),
    /// GET.
    Get,
    /// DEL.
    Delete,
    /// PEXPIRETIME.
    ExpireTime,
    /// PEXPIRE with GT.
    Prolong(u64),
    /// HORIZON. It has no key, and tells the model which operations are in doubt.
    Horizon,
}

/// One command of a client. It displays as its words, with a shortened payload.
#[derive(Clone, PartialEq, Eq)]
pub struct Command {
    /// The key.
    pub key: String,
    /// The action.
    pub action: Action,
}

impl Action {
    /// The command with this action for `key`.
    pub fn on(self, key: &str) -> Command {
        Command {
            key: key.to_owned(),
            action: self,
        }
    }
}

impl Command {
    /// The arguments for the server.
    pub fn words(&self) -> Vec<Vec<u8>> {
        let key = &self.key;
        let idem = |action: &str, attempt: &Attempt| {
            format!("IDEM {key} {action} {} {}", attempt.fingerprint, attempt.owner)
        };
        let split = |text: String| Vec::from_iter(text.split(' ').map(|word| word.as_bytes().to_vec()));
        match &self.action {
            Action::Begin(attempt, begin) => {
                split(format!("{} {}", idem("BEGIN", attempt), begin.words().join(" ")))
            }
            Action::Complete(attempt, result) => {
                let mut words = split(idem("COMPLETE", attempt));
                words.push(result.to_bytes());
                words
            }
            Action::Abort(attempt) => split(idem("ABORT", attempt)),
            Action::ExtendHold(attempt, ms) => split(format!("{} HOLD {ms}", idem("EXTEND", attempt))),
            Action::ExtendTtl(attempt, ms) => split(format!("{} TTL {ms}", idem("EXTEND", attempt))),
            Action::Inspect => split(format!("IDEM {key} INSPECT")),
            Action::Merge {
                attempt,
                result,
                supersede,
            } => {
                let (deadline_ms, record) = offer(attempt, result.as_ref());
                let mut words = split(format!("IDEMMERGE {key} {deadline_ms}"));
                words.push(record);
                if let Some(owner) = supersede {
                    words.extend(split(format!("SUPERSEDE {owner}")));
                }
                words
            }
            Action::Set(value, deadline_ms) => {
                let mut words = split(format!("SET {key}"));
                words.push(value.to_bytes());
                if let Some(deadline_ms) = deadline_ms {
                    words.extend(split(format!("PXAT {deadline_ms}")));
                }
                words
            }
            Action::Get => split(format!("GET {key}")),
            Action::Delete => split(format!("DEL {key}")),
            Action::ExpireTime => split(format!("PEXPIRETIME {key}")),
            Action::Prolong(ms) => split(format!("PEXPIRE {key} {ms} GT")),
            Action::Horizon => split("HORIZON".to_owned()),
        }
    }
}

impl fmt::Debug for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const SHOWN_BYTES: usize = 40;
        let shorten = |word: &Vec<u8>| word[..word.len().min(SHOWN_BYTES)].escape_ascii().to_string();
        f.write_str(&Vec::from_iter(self.words().iter().map(shorten)).join(" "))
    }
}

/// The state's byte in a packed record.
#[derive(Clone, Copy, Debug)]
pub(super) enum PackedState {
    Pending = 0,
    Completed = 1,
    Held = 3,
    Kept = 4,
    Released = 5,
}

/// An IDEM record of `docs/internals/wal-format.md`, up to its result or times, which have `tail_bytes`.
pub(super) fn packed_head(state: PackedState, attempt: &Attempt, tail_bytes: usize) -> Vec<u8> {
    let length = |token: &str| u8::try_from(token.len()).expect("a token has at most 128 bytes");
    let mut bytes = b"IDM\x01".to_vec();
    bytes.extend([state as u8, length(&attempt.fingerprint), length(&attempt.owner)]);
    bytes.extend(
        u32::try_from(tail_bytes)
            .expect("a result has at most 4 MiB")
            .to_le_bytes(),
    );
    bytes.extend(attempt.fingerprint.as_bytes());
    bytes.extend(attempt.owner.as_bytes());
    bytes
}

/// The deadline and the record of an IDEMMERGE.
fn offer(attempt: &Attempt, result: Option<&Payload>) -> (u64, Vec<u8>) {
    let (state, deadline_ms, tail) = match result {
        Some(result) => (PackedState::Completed, FAR_FUTURE_MS, result.to_bytes()),
        None => {
            let times = [DISTANT_PAST_MS, MERGED_TTL_MS, DISTANT_PAST_MS, DISTANT_PAST_MS];
            let mut tail = times.map(u64::to_le_bytes).concat();
            // The record has no flags.
            tail.push(0);
            (PackedState::Kept, ETERNAL_MS, tail)
        }
    };
    (
        deadline_ms,
        [packed_head(state, attempt, tail.len()), tail].concat(),
    )
}
