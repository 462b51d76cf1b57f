//! Runs `walctl dump --follow` and reads its output line by line.

use std::path::Path;
use std::process::{Child, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::Duration;

use super::command;
use idem_harness::process::kill::read_lines;

/// Generous: a busy machine must not fail a test.
pub const TIMEOUT: Duration = Duration::from_secs(30);

pub struct Follow {
    child: Child,
    pub lines: Receiver<String>,
    pub notes: Receiver<String>,
}

impl Follow {
    pub fn start(dir: &Path, options: &[&str]) -> Follow {
        let mut child = command(&[&["dump", dir.to_str().unwrap(), "--follow", "--json"], options].concat())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        Follow {
            lines: read_lines(child.stdout.take().unwrap()),
            notes: read_lines(child.stderr.take().unwrap()),
            child,
        }
    }

    /// The next record's key or, if it has no key, its opcode name.
    pub fn next(&self) -> String {
        let line = self.lines.recv_timeout(TIMEOUT).expect("a line within the time");
        let line: serde_json::Value = serde_json::from_str(&line).unwrap();
        line["key"].as_str().or(line["name"].as_str()).unwrap().to_owned()
    }

    pub fn expect(&self, keys: &[&str]) {
        for key in keys {
            assert_eq!(self.next(), *key);
        }
    }

    /// Waits for the process to exit without further records. Returns the exit code and stderr.
    pub fn end(mut self) -> (i32, Vec<String>) {
        assert_eq!(
            self.lines.recv_timeout(TIMEOUT),
            Err(RecvTimeoutError::Disconnected)
        );
        let status = self.child.wait().unwrap();
        (
            status.code().expect("it ends by itself"),
            self.notes.iter().collect(),
        )
    }
}

impl Drop for Follow {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
