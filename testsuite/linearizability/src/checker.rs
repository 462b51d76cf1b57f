//! Builds and runs the Go program in `checker/`.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::history::HISTORY_FILE;

/// The checker's judgement of a history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// One correct server could have given all replies.
    Linearizable,
    /// No order of some key's commands explains their replies.
    Illegal,
    /// Porcupine has timed out, or the history is unreadable.
    Undecided,
}

/// The checker of one output directory.
pub struct Checker {
    program: PathBuf,
    history: PathBuf,
}

impl Checker {
    /// Compiles the checker into the directory `out`. Panics without Go.
    pub fn build(out: &Path) -> Checker {
        let out = out.canonicalize().expect("the output directory exists");
        let program = out.join("checker");
        let status = Command::new("go")
            .current_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("checker"))
            .args(["build", "-buildvcs=false", "-o"])
            .arg(&program)
            .status()
            .unwrap_or_else(|error| panic!("`go` failed to start: {error}; install Go"));
        assert!(status.success(), "`go build` failed: {status}");
        Checker {
            program,
            history: out.join(HISTORY_FILE),
        }
    }

    /// Checks the history, prints a summary, and writes an HTML view of each failing key.
    pub fn check(&self) -> Verdict {
        let output = Command::new(&self.program)
            .arg(&self.history)
            .output()
            .expect("the checker was built");
        print!("{}", String::from_utf8_lossy(&output.stdout));
        eprint!("{}", String::from_utf8_lossy(&output.stderr));
        match output.status.code() {
            Some(0) => Verdict::Linearizable,
            Some(1) => Verdict::Illegal,
            _ => Verdict::Undecided,
        }
    }
}
