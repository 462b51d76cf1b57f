//! The wording and the order of the steps that change the roles of a pair.

use idem_tool_client::survey::Info;

use crate::health::problem::{Kind, Problem, Severity, problem};
use crate::output::shell_word;
use crate::suggest::{Commands, host_and_port};

/// The step of a problem that the steps of another one end.
pub(super) const FOLLOW_OTHER_STEPS: &str = "Keep its directory, and follow the other steps of this report.";

/// What happens to the directory of a server that starts empty.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum OldLog {
    /// It has no record that a client has seen and the primary lacks.
    Unneeded,
    /// Its server answers, so the directory exists.
    Merged,
    /// The directory may be lost.
    MergedIfIntact,
    /// As [`OldLog::MergedIfIntact`], but only if its server has served without the primary. No log shows that, so the operator is asked.
    Asked,
}

/// The operator's steps in their order, and the commands among them.
///
/// A merge adds two steps by itself. The workers pause before the first action, which could let a primary serve without the
/// merged records. The merge comes last, because a pair's primary accepts it only once it has its replicas.
pub(super) struct Steps<'a> {
    suggest: &'a Commands,
    /// The facts and conditions that the operator reads first.
    preface: Vec<String>,
    actions: Vec<String>,
    commands: Vec<String>,
    merges: Vec<Merge>,
}

struct Merge {
    old_log: OldLog,
    /// The server whose directory is merged.
    server: String,
    primary: String,
}

impl<'a> Steps<'a> {
    pub(super) fn new(suggest: &'a Commands) -> Self {
        Steps {
            suggest,
            preface: Vec::new(),
            actions: Vec::new(),
            commands: Vec::new(),
            merges: Vec::new(),
        }
    }

    pub(super) fn say(mut self, sentence: impl Into<String>) -> Self {
        self.preface.push(sentence.into());
        self
    }

    pub(super) fn act(mut self, sentence: impl Into<String>) -> Self {
        self.actions.push(sentence.into());
        self
    }

    pub(super) fn run(mut self, command: String) -> Self {
        self.commands.push(command);
        self
    }

    pub(super) fn promote(self, replica: &str, info: &Info) -> Self {
        let command = match info.promotion_needs_force {
            Some(true) => "REPLICAOF NO ONE FORCE",
            _ => "REPLICAOF NO ONE",
        };
        let line = self.suggest.redis_cli(replica, command);
        self.act(format!("Promote {replica} with {command}.")).run(line)
    }

    pub(super) fn send_address(self, replica: &str, primary: &str) -> Self {
        let (host, port) = host_and_port(primary);
        let line = self
            .suggest
            .redis_cli(replica, &format!("REPLICAOF {host} {port}"));
        self.act(format!(
            "Send the address {primary} to {replica} with REPLICAOF, which discards no record."
        ))
        .run(line)
    }

    pub(super) fn prepare_replica(self, primary: &str) -> Self {
        self.run(format!("walctl init DIR --replicaof {}", shell_word(primary)))
    }

    pub(super) fn start_empty(mut self, server: &str, primary: &str, old_log: OldLog) -> Self {
        if old_log != OldLog::Unneeded {
            self.merges.push(Merge {
                old_log,
                server: server.to_owned(),
                primary: primary.to_owned(),
            });
        }
        self.act(format!(
            "Start {server} empty: while it is stopped, move the contents of its directory DIR to a new directory OLD, \
             run `walctl init`, and start it."
        ))
        .prepare_replica(primary)
    }

    fn add_merges(&mut self) {
        let Some(Merge { server, primary, .. }) = self.merges.first() else {
            return;
        };
        let merge = match self.merges.len() {
            1 => format!("it follows, merge OLD into {primary}"),
            _ => format!("they follow, merge each OLD into {primary}"),
        };
        let merge = format!("{merge}, and resume the workers as its verdict says.");
        if self.merges.iter().all(|merge| merge.old_log == OldLog::Asked) {
            self.preface.push(format!(
                "Has {server} served clients without {primary}, since the two were last in step? It has, for example, if it served after \
                 a promotion of its own, alone, or with another replica, or if {primary} was promoted with FORCE or has started on an old copy. \
                 If it has, or if you cannot tell, pause the workers now."
            ));
            self.actions
                .push(format!("If it has not, that is all. Otherwise, when {merge}"));
            // The servers have every record of such a source, so a merge has nothing to confirm.
            self.actions
                .push("If the merge gives only the reason own_log, it has not.".to_owned());
        } else {
            self.actions.insert(0, "Pause the workers.".to_owned());
            self.actions.push(format!("When {merge}"));
        }
        self.actions
            .push("Leave out --original if OLD is a copy or an image.".to_owned());
        // A merge of the backup can never say that the workers may resume, so that case has a procedure of its own.
        if self.merges.iter().any(|merge| merge.old_log != OldLog::Merged) {
            let lost = "If that directory is lost, see \"If no better source exists\" in undo-a-deletion.md instead.";
            self.actions.push(lost.to_owned());
        }
        self.commands
            .push(self.suggest.merge("OLD", Some(primary)) + " --original");
    }

    pub(super) fn into_problem(
        mut self,
        severity: Severity,
        kind: Kind,
        cause: impl Into<String>,
    ) -> Problem {
        self.add_merges();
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
