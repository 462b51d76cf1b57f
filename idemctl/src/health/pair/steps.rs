//! The wording and the order of the steps that change the roles of a pair.

use crate::health::problem::{Kind, Problem, Severity, problem};
use crate::output::shell_word;

/// The step of a problem that the steps of another one end.
pub(super) const FOLLOW_OTHER_STEPS: &str = "Keep its directory, and follow the other steps of this report.";

/// What happens to the directory of a server that starts empty.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum OldLog {
    /// It has no record that a client has seen and the primary lacks.
    Unneeded,
    Merged,
    /// The directory may be lost, and the backup then takes its place.
    MergedOrBackup,
}

/// The operator's steps in their order, and the commands among them.
///
/// A merge adds two steps by itself. The workers pause before the first action, which could let a primary serve without the
/// merged records. The merge comes last, because a primary with `sync-replicas` accepts it only once it has its replicas.
#[derive(Default)]
pub(super) struct Steps {
    /// The facts and conditions that the operator reads first.
    preface: Vec<String>,
    actions: Vec<String>,
    commands: Vec<String>,
    /// Each directory to merge, and the primary that gets it.
    merges: Vec<(OldLog, String)>,
}

impl Steps {
    pub(super) fn say(mut self, sentence: impl Into<String>) -> Steps {
        self.preface.push(sentence.into());
        self
    }

    pub(super) fn act(mut self, sentence: impl Into<String>) -> Steps {
        self.actions.push(sentence.into());
        self
    }

    pub(super) fn run(mut self, command: String) -> Steps {
        self.commands.push(command);
        self
    }

    pub(super) fn promote(self, replica: &str) -> Steps {
        self.act(format!("Promote {replica} with REPLICAOF NO ONE."))
            .run(redis_cli(replica, "REPLICAOF NO ONE"))
    }

    pub(super) fn send_address(self, replica: &str, primary: &str) -> Steps {
        let (host, port) = host_and_port(primary);
        self.act(format!(
            "Send the address {primary} to {replica} with REPLICAOF, which discards no record."
        ))
        .run(redis_cli(replica, &format!("REPLICAOF {host} {port}")))
    }

    pub(super) fn prepare_replica(self, primary: &str) -> Steps {
        self.run(format!("walctl init DIR --replicaof {}", shell_word(primary)))
    }

    pub(super) fn start_empty(mut self, server: &str, primary: &str, old_log: OldLog) -> Steps {
        if old_log != OldLog::Unneeded {
            self.merges.push((old_log, primary.to_owned()));
        }
        self.act(format!(
            "Start {server} empty: while it is stopped, move the contents of its directory DIR to a new directory OLD, \
             run `walctl init`, and start it."
        ))
        .prepare_replica(primary)
    }

    pub(super) fn into_problem(
        mut self,
        severity: Severity,
        kind: Kind,
        cause: impl Into<String>,
    ) -> Problem {
        if let Some((_, primary)) = self.merges.first() {
            let merge = match self.merges.len() {
                1 => "When it follows, merge OLD",
                _ => "When they follow, merge each OLD",
            };
            self.actions.insert(0, "Pause the workers.".to_owned());
            self.actions.push(format!(
                "{merge} into {primary}, and resume the workers as its verdict says."
            ));
            self.commands
                .push(format!("walctl merge OLD --to {}", shell_word(primary)));
        }
        if self
            .merges
            .iter()
            .any(|(old_log, _)| *old_log == OldLog::MergedOrBackup)
        {
            self.actions
                .push("If that directory is lost, merge the backup instead.".to_owned());
        }
        Problem {
            chooses_a_log: !self.commands.is_empty(),
            commands: self.commands,
            ..problem(
                severity,
                kind,
                cause,
                &[self.preface, self.actions].concat().join(" "),
            )
        }
    }
}

fn host_and_port(address: &str) -> (String, &str) {
    let (host, port) = address.rsplit_once(':').unwrap_or((address, ""));
    (shell_word(host.trim_matches(['[', ']'])), port)
}

fn redis_cli(server: &str, command: &str) -> String {
    let (host, port) = host_and_port(server);
    format!("redis-cli -h {host} -p {port} {command}")
}
