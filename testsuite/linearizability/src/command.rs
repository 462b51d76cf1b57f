//! The commands under test.

use idem_harness::process::client::encode_command;

/// Six days. No hold ends and no record expires during a run, so the model needs no clock.
const LIFETIME_MS: &str = "518400000";

/// The fingerprint of most commands.
pub(crate) const USUAL_FINGERPRINT: &str = "f";
/// The only other one. It causes conflicts.
pub(crate) const RARE_FINGERPRINT: &str = "g";

/// The two tokens that identify one attempt to run an operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Attempt {
    pub(crate) fingerprint: &'static str,
    pub(crate) owner: String,
}

pub(crate) enum Action {
    Begin { options: &'static [&'static str] },
    Complete { result: String },
    Abort,
}

impl Action {
    pub(crate) fn name(&self) -> &'static str {
        match self {
            Action::Begin { .. } => "BEGIN",
            Action::Complete { .. } => "COMPLETE",
            Action::Abort => "ABORT",
        }
    }
}

pub(crate) struct Command {
    pub(crate) key: u64,
    pub(crate) attempt: Attempt,
    pub(crate) action: Action,
}

impl Command {
    pub(crate) fn key_name(&self) -> String {
        format!("key-{}", self.key)
    }

    /// The request in RESP.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let key = self.key_name();
        let Attempt { fingerprint, owner } = &self.attempt;
        let mut words = vec!["IDEM", &key, self.action.name(), fingerprint, owner];
        match &self.action {
            Action::Begin { options } => {
                words.extend([LIFETIME_MS, "HOLD", LIFETIME_MS]);
                words.extend(*options);
            }
            Action::Complete { result } => words.push(result),
            Action::Abort => {}
        }
        encode_command(&Vec::from_iter(words.into_iter().map(str::as_bytes)))
    }
}
