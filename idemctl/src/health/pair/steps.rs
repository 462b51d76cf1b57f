//! The steps that change the roles of a pair. No other program and no other module words them.

use super::super::problem::{Kind, Problem, Severity, problem};
use crate::output::shell_word;

/// The operator's steps in their order, and the commands among them.
#[derive(Default)]
pub(super) struct Steps {
    sentences: Vec<String>,
    commands: Vec<String>,
}

impl Steps {
    pub(super) fn say(mut self, sentence: impl Into<String>) -> Steps {
        self.sentences.push(sentence.into());
        self
    }

    pub(super) fn run(mut self, command: String) -> Steps {
        self.commands.push(command);
        self
    }

    /// Comes before any step that lets a primary serve without the records that a merge will bring.
    pub(super) fn pause_if(self, merges: bool) -> Steps {
        match merges {
            true => self.say("Pause the workers."),
            false => self,
        }
    }

    pub(super) fn promote(self, replica: &str) -> Steps {
        self.say(format!("Promote {replica} with REPLICAOF NO ONE."))
            .run(redis_cli(replica, "REPLICAOF NO ONE"))
    }

    pub(super) fn send_address(self, replica: &str, primary: &str) -> Steps {
        let (host, port) = host_and_port(primary);
        self.run(redis_cli(replica, &format!("REPLICAOF {host} {port}")))
    }

    pub(super) fn start_empty(self, server: &str, primary: &str) -> Steps {
        self.say(format!(
            "Start {server} empty: while it is stopped, move the contents of its directory DIR to a new directory OLD, \
             run `walctl init`, and start it."
        ))
        .run(format!("walctl init DIR --replicaof {}", shell_word(primary)))
    }

    /// Follows [`Steps::start_empty`], because a primary with `sync-replicas` accepts a merge only once it has its replica.
    pub(super) fn merge_if(self, merges: bool, primary: &str) -> Steps {
        if !merges {
            return self;
        }
        self.say(format!(
            "When it follows, merge OLD into {primary}, and resume the workers."
        ))
        .run(format!("walctl merge OLD --to {}", shell_word(primary)))
    }

    pub(super) fn into_problem(self, severity: Severity, kind: Kind, cause: impl Into<String>) -> Problem {
        Problem {
            commands: self.commands,
            ..problem(severity, kind, cause, &self.sentences.join(" "))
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
