//! No case depends on the speed of the machine. Each one passes with a stall before any of its commands.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use idem_harness::contract::{CaseFile, CaseStep, Connection, Target, command_files, files, run};
use idem_protocol::resp::value::Value;
use idem_testsuite::node_target::NodeTarget;

/// Longer stalls would exceed the timeout for a reply.
const STALL: Duration = Duration::from_secs(15);

/// An in-process node whose simulated clock jumps once.
#[derive(Clone)]
struct Stalling {
    node: NodeTarget,
    /// The commands that precede the stall. `None` after the stall.
    commands_left: Rc<Cell<Option<usize>>>,
}

struct StallingConnection(Stalling, <NodeTarget as Target>::Connection);

impl Target for Stalling {
    type Connection = StallingConnection;

    fn connect(&mut self) -> StallingConnection {
        StallingConnection(self.clone(), self.node.connect())
    }

    fn idle(&mut self, time: Duration) {
        self.node.idle(time);
    }

    fn restart(&mut self) {
        self.node.restart();
    }
}

impl Connection for StallingConnection {
    fn send(&mut self, args: &[&[u8]]) -> Result<(), String> {
        let left = self.0.commands_left.get();
        if left == Some(0) {
            self.0.idle(STALL);
        }
        self.0
            .commands_left
            .set(left.and_then(|left| left.checked_sub(1)));
        self.1.send(args)
    }

    fn receive(&mut self) -> Result<Value, String> {
        self.1.receive()
    }
}

#[test]
#[ignore = "slow"]
fn every_case_passes_with_a_stall_before_any_command() {
    let mut failures = Vec::new();
    for CaseFile { name, cases } in files().into_iter().chain(command_files()) {
        for case in cases {
            // Large values would take most of the time, and such cases have no short deadlines.
            let is_large = |step: &CaseStep| matches!(step, CaseStep::Send { args, .. } if args.iter().any(|arg| arg.len() > 10_000));
            if case.steps.iter().any(|(_, step)| is_large(step)) {
                continue;
            }
            // The runner adds commands of its own, but fewer than the case has lines for replies.
            let commands = case.steps.len() + 2;
            let file = [CaseFile {
                name: name.clone(),
                cases: vec![case],
            }];
            let failure = (0..commands).find_map(|commands| {
                let mut target = Stalling {
                    node: NodeTarget::new(),
                    commands_left: Rc::new(Cell::new(Some(commands))),
                };
                run(&mut target, &file).failures.pop()
            });
            failures.extend(failure);
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}
