//! Runs external programs with given input and a timeout.

use std::io::{Read, Write};
use std::process::{ChildStdout, Command, Stdio};
use std::time::Duration;

use crate::process::kill::Process;

const TIMEOUT: Duration = Duration::from_secs(60);

/// The result of a finished program.
#[derive(Debug)]
pub struct Output {
    /// `None` when a signal killed the program.
    pub code: Option<i32>,
    /// Invalid UTF-8 is replaced.
    pub stdout: String,
    /// Invalid UTF-8 is replaced.
    pub stderr: String,
}

/// Runs the command to completion. Panics after a minute.
pub fn run(command: &mut Command, stdin: &[u8]) -> Output {
    run_for(command, stdin, TIMEOUT)
}

/// Like [`run`], with another timeout.
pub fn run_for(command: &mut Command, stdin: &[u8], timeout: Duration) -> Output {
    command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    let mut child = command
        .spawn()
        .unwrap_or_else(|error| panic!("{command:?}: {error}"));
    let mut input = child.stdin.take().expect("stdin is a pipe");
    let stdout = read(child.stdout.take().expect("stdout is a pipe"));
    let stderr = read(child.stderr.take().expect("stderr is a pipe"));
    let process = Process::new(child);
    let status = std::thread::scope(|scope| {
        // The program may exit without reading all input.
        scope.spawn(move || drop(input.write_all(stdin)));
        let status = process.wait_exit(timeout);
        // Kill a hung program here, or the scope would wait forever for the writing thread.
        drop(process);
        status
    });
    let status = status.unwrap_or_else(|| panic!("{command:?} is still running after {timeout:?}"));
    Output {
        code: status.code(),
        stdout: stdout.join().expect("the reader thread does not panic"),
        stderr: stderr.join().expect("the reader thread does not panic"),
    }
}

/// Starts a program that runs until the returned process is dropped.
pub fn start(command: &mut Command) -> (Process, ChildStdout) {
    command
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::null());
    let mut child = command
        .spawn()
        .unwrap_or_else(|error| panic!("{command:?}: {error}"));
    let stdout = child.stdout.take().expect("stdout is a pipe");
    (Process::new(child), stdout)
}

fn read(mut pipe: impl Read + Send + 'static) -> std::thread::JoinHandle<String> {
    std::thread::spawn(move || {
        let mut bytes = Vec::new();
        // After a read error, return the output so far.
        let _ = pipe.read_to_end(&mut bytes);
        String::from_utf8_lossy(&bytes).into_owned()
    })
}
