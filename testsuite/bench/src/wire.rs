//! The request and the expected reply for operation `n`, as bytes.
//!
//! Requests and replies are templates in which only a few bytes change per operation. The generator therefore only
//! copies and compares while it measures. Key, fingerprint, owner and result are all derived from `n`, so it stores
//! nothing per operation.
//!
//! Keys have 20 bytes, fingerprints 64, owners 32, and results 256 by default. A pending record has 107 bytes.

use idem_harness::process::client::encode_command;

use super::failure::Failure;
use super::scripts::Scripts;

/// One day, so that no record expires during a run.
const TTL_MS: &str = "86400000";

/// The size of a key plus its pending record.
pub(crate) const KEY_AND_RECORD_BYTES: u64 = 20 + 107;

/// The default size of a result.
pub(crate) const RESULT_BYTES: usize = 256;

/// A step of the workload, in the order in which a key passes through them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Phase {
    /// BEGIN on new keys: `acquired`.
    Begin,
    /// BEGIN on keys that are pending: `pending`.
    Probe,
    /// COMPLETE by the owner: `1`.
    Complete,
    /// BEGIN on completed keys: `completed` and the result.
    Replay,
    /// PING, to measure a round trip.
    Ping,
}

impl Phase {
    /// All phases except `Ping`.
    pub(crate) const WORKLOAD: [Phase; 4] = [Phase::Begin, Phase::Probe, Phase::Complete, Phase::Replay];

    /// The name in tables and in `--only`.
    pub(crate) fn word(self) -> &'static str {
        match self {
            Phase::Begin => "begin",
            Phase::Probe => "probe",
            Phase::Complete => "complete",
            Phase::Replay => "replay",
            Phase::Ping => "ping",
        }
    }
}

/// The commands that implement the workload on a server.
#[derive(Clone, Debug)]
pub(crate) enum Dialect {
    /// The command IDEM.
    Idem,
    /// The two scripts, by their digests.
    Scripts(Scripts),
}

impl Dialect {
    /// The command of a phase, with these arguments.
    pub(crate) fn command<'a>(&'a self, phase: Phase, args: &Arguments<'a>) -> Vec<&'a [u8]> {
        let Arguments {
            key,
            fingerprint,
            owner,
            result,
        } = *args;
        let ttl = TTL_MS.as_bytes();
        match (self, phase) {
            (_, Phase::Ping) => vec![b"PING"],
            (Dialect::Idem, Phase::Complete) => {
                vec![b"IDEM", key, b"COMPLETE", fingerprint, owner, result]
            }
            (Dialect::Idem, _) => vec![b"IDEM", key, b"BEGIN", fingerprint, owner, ttl],
            (Dialect::Scripts(scripts), Phase::Complete) => {
                vec![
                    b"EVALSHA",
                    &scripts.complete,
                    b"1",
                    key,
                    fingerprint,
                    owner,
                    result,
                ]
            }
            (Dialect::Scripts(scripts), _) => {
                vec![b"EVALSHA", &scripts.begin, b"1", key, fingerprint, owner, ttl]
            }
        }
    }
}

/// The arguments of one command.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Arguments<'a> {
    /// The key.
    pub key: &'a [u8],
    /// Identifies the request.
    pub fingerprint: &'a [u8],
    /// Identifies the attempt.
    pub owner: &'a [u8],
    /// The result that COMPLETE stores.
    pub result: &'a [u8],
}

/// A string that differs from one operation to the next.
#[derive(Clone, Copy, Debug)]
enum Field {
    Key,
    Fingerprint,
    Owner,
    /// A result of this many bytes.
    Result(usize),
}

impl Field {
    fn all(result_bytes: usize) -> [Field; 4] {
        [
            Field::Key,
            Field::Fingerprint,
            Field::Owner,
            Field::Result(result_bytes),
        ]
    }

    fn len(self) -> usize {
        match self {
            Field::Key => 20,
            Field::Fingerprint => 64,
            Field::Owner => 32,
            Field::Result(bytes) => bytes,
        }
    }

    /// Marks the position of this field in a new template, with bytes that occur nowhere else.
    fn placeholder(self) -> Vec<u8> {
        let byte = match self {
            Field::Key => 0xF0,
            Field::Fingerprint => 0xF1,
            Field::Owner => 0xF2,
            Field::Result(_) => 0xF3,
        };
        vec![byte; self.len()]
    }

    /// Updates an earlier value of this field in place to that of operation `number`. Writes only the bytes that vary.
    fn update(self, number: u64, bytes: &mut [u8]) {
        match self {
            Field::Key => bytes[6..].copy_from_slice(&hex(number)[2..]),
            Field::Fingerprint => bytes[..16].copy_from_slice(&hex(mixed(number))),
            Field::Owner => bytes[..16].copy_from_slice(&hex(mixed(!number))),
            Field::Result(_) => bytes[..16].copy_from_slice(&hex(number)),
        }
    }

    /// The value of this field for operation `number`.
    fn value(self, number: u64) -> Vec<u8> {
        let mut value = match self {
            Field::Key => b"order:".to_vec(),
            Field::Fingerprint | Field::Owner | Field::Result(_) => Vec::new(),
        };
        value.resize(self.len(), b'f');
        self.update(number, &mut value);
        value
    }
}

/// The slot of the key of operation `number`.
pub(super) fn key_slot(number: u64) -> u16 {
    let mut key = *b"order:..............";
    Field::Key.update(number, &mut key);
    idem_protocol::slot::slot(&key)
}

/// Encoded bytes, and the offsets of the fields that vary.
#[derive(Clone, Debug)]
pub(crate) struct Template {
    bytes: Vec<u8>,
    fields: Vec<(usize, Field)>,
}

impl Template {
    /// The request of a phase.
    pub(crate) fn request(dialect: &Dialect, phase: Phase, result_bytes: usize) -> Template {
        let [key, fingerprint, owner, result] = Field::all(result_bytes).map(Field::placeholder);
        let args = Arguments {
            key: &key,
            fingerprint: &fingerprint,
            owner: &owner,
            result: &result,
        };
        Template::new(encode_command(&dialect.command(phase, &args)), result_bytes)
    }

    /// The expected reply of a phase, in RESP2.
    pub(crate) fn reply(phase: Phase, result_bytes: usize) -> Template {
        let bytes = match phase {
            Phase::Begin => b"*1\r\n$8\r\nacquired\r\n".to_vec(),
            Phase::Probe => b"*1\r\n$7\r\npending\r\n".to_vec(),
            Phase::Complete => b":1\r\n".to_vec(),
            Phase::Replay => {
                let mut reply = format!("*2\r\n$9\r\ncompleted\r\n${result_bytes}\r\n").into_bytes();
                reply.extend(Field::Result(result_bytes).placeholder());
                reply.extend(b"\r\n");
                reply
            }
            Phase::Ping => b"+PONG\r\n".to_vec(),
        };
        Template::new(bytes, result_bytes)
    }

    fn new(mut bytes: Vec<u8>, result_bytes: usize) -> Template {
        let mut fields = Vec::new();
        for field in Field::all(result_bytes) {
            let placeholder = field.placeholder();
            if let Some(at) = bytes.windows(field.len()).position(|part| part == placeholder) {
                bytes[at..at + field.len()].copy_from_slice(&field.value(0));
                fields.push((at, field));
            }
        }
        Template { bytes, fields }
    }

    /// The bytes for operation `number`.
    pub(crate) fn render(&mut self, number: u64) -> &[u8] {
        for (at, field) in &self.fields {
            field.update(number, &mut self.bytes[*at..*at + field.len()]);
        }
        &self.bytes
    }
}

/// Compares replies with the expected bytes.
#[derive(Debug)]
pub(crate) struct Checker {
    phase: Phase,
    expected: Template,
}

impl Checker {
    /// A checker for the replies of `phase`.
    pub(crate) fn new(phase: Phase, result_bytes: usize) -> Checker {
        Checker {
            phase,
            expected: Template::reply(phase, result_bytes),
        }
    }

    /// The length of a correct reply.
    pub(crate) fn reply_bytes(&self) -> usize {
        self.expected.bytes.len()
    }

    /// Checks that `found` is the correct reply to operation `number`, or a prefix of it.
    pub(crate) fn check(&mut self, number: u64, found: &[u8]) -> Result<(), Failure> {
        if self.expected.render(number).starts_with(found) {
            return Ok(());
        }
        Err(Failure::new(format!(
            "{} of operation {number} was answered with `{}`",
            self.phase.word(),
            found[..found.len().min(200)].escape_ascii()
        )))
    }
}

const HEX: &[u8; 16] = b"0123456789abcdef";

fn hex(number: u64) -> [u8; 16] {
    let mut text = [0; 16];
    for (index, byte) in number.to_be_bytes().into_iter().enumerate() {
        text[2 * index] = HEX[usize::from(byte >> 4)];
        text[2 * index + 1] = HEX[usize::from(byte & 15)];
    }
    text
}

/// Hashes a number with SplitMix64, so that tokens look like real digests.
fn mixed(number: u64) -> u64 {
    let mut z = number.wrapping_add(0x9E37_79B9_7F4A_7C15);
    z = (z ^ (z >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
    z ^ (z >> 31)
}

#[cfg(test)]
mod tests {
    use super::{Checker, Dialect, Field, Phase, Template};

    #[test]
    fn a_template_renders_a_valid_request() {
        let mut template = Template::request(&Dialect::Idem, Phase::Begin, 256);
        let one = template.render(7).to_vec();
        let two = template.render(8).to_vec();
        let text = String::from_utf8(one.clone()).unwrap();
        assert!(
            text.starts_with("*6\r\n$4\r\nIDEM\r\n$20\r\norder:00000000000007\r\n$5\r\nBEGIN\r\n$64\r\n"),
            "{text}"
        );
        assert!(text.ends_with("\r\n$8\r\n86400000\r\n"), "{text}");
        assert_eq!(one.len(), two.len());
        assert_ne!(one, two);
        assert_eq!(one, template.render(7), "the bytes depend only on the number");
    }

    #[test]
    fn field_sizes_add_up_to_the_record_size() {
        let record = 11 + Field::Fingerprint.value(1).len() + Field::Owner.value(1).len();
        let all = u64::try_from(record + Field::Key.value(1).len()).unwrap();
        assert_eq!(all, super::KEY_AND_RECORD_BYTES);
    }

    #[test]
    fn replies_are_compared_byte_by_byte() {
        for (phase, reply, correct) in [
            (Phase::Begin, "*1\r\n$8\r\nacquired\r\n", true),
            (Phase::Begin, "*1\r\n$8\r\nacq", true),
            (Phase::Begin, "*1\r\n$7\r\npending\r\n", false),
            (Phase::Complete, ":0\r\n", false),
            (Phase::Complete, "-ERR", false),
            (Phase::Ping, "+PONG\r\n", true),
        ] {
            let checked = Checker::new(phase, 256).check(1, reply.as_bytes());
            assert_eq!(checked.is_ok(), correct, "{phase:?} {reply:?}");
        }
        let mut replay = Checker::new(Phase::Replay, 256);
        let of_two = Template::reply(Phase::Replay, 256).render(2).to_vec();
        assert!(replay.check(2, &of_two).is_ok());
        assert!(replay.check(3, &of_two).is_err(), "another operation's result");
    }
}
