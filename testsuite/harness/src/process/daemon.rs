//! A program that runs in the background, with its output. Every server, gateway and example of the tests starts here.

use std::fs;
use std::process::{ChildStdin, Command, ExitStatus, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use rustix::process::Signal;

use super::captured::Captured;
use super::kill::{Process, read_lines};
use super::log_queue::read_flushed;
use crate::wait::{TIMEOUT, wait_until};

/// A running program. Dropping it kills the program.
#[derive(Debug)]
pub struct Daemon {
    process: Process,
    stdout: Mutex<Receiver<String>>,
    stderr: Captured,
}

impl Daemon {
    /// Starts the program without input.
    pub fn start(command: &mut Command) -> Daemon {
        Daemon::spawn(command.stdin(Stdio::null())).0
    }

    /// Starts the program, and returns its input too.
    pub fn start_with_input(command: &mut Command) -> (Daemon, ChildStdin) {
        let (daemon, input) = Daemon::spawn(command.stdin(Stdio::piped()));
        (daemon, input.expect("stdin is a pipe"))
    }

    fn spawn(command: &mut Command) -> (Daemon, Option<ChildStdin>) {
        crate::stall::stall();
        let mut child = command
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap_or_else(|error| panic!("{command:?} failed to start: {error}"));
        let input = child.stdin.take();
        let daemon = Daemon {
            stdout: Mutex::new(read_lines(child.stdout.take().expect("stdout is a pipe"))),
            stderr: Captured::new(child.stderr.take().expect("stderr is a pipe")),
            process: Process::new(child),
        };
        (daemon, input)
    }

    /// The next line of stdout. `Disconnected` means that the program has closed it.
    pub fn next_line(&self, timeout: Duration) -> Result<String, RecvTimeoutError> {
        let lines = self.stdout.lock().unwrap_or_else(PoisonError::into_inner);
        lines.recv_timeout(timeout)
    }

    /// The line with which the program announces that it listens. Panics with the program's log if none comes.
    #[track_caller]
    pub fn ready_line(&self) -> String {
        self.next_line(TIMEOUT)
            .unwrap_or_else(|_| panic!("the program is not ready; stderr:\n{}", self.stderr()))
    }

    /// The stderr output so far, with the lines that the program has queued. It is complete once [`Daemon::wait_exit`] has returned a status.
    pub fn stderr(&self) -> String {
        String::from_utf8_lossy(&read_flushed(self.pid(), || self.stderr.bytes())).into_owned()
    }

    /// Waits for a whole line of stderr that contains `words`, and returns it.
    #[track_caller]
    pub fn logged(&self, words: &str) -> String {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let log = self.stderr();
            let mut lines = log
                .split_inclusive('\n')
                .filter_map(|line| line.strip_suffix('\n'));
            if let Some(line) = lines.find(|line| line.contains(words)) {
                return line.to_owned();
            }
            assert!(Instant::now() < deadline, "no {words:?} in the log:\n{log}");
            std::thread::sleep(Duration::from_millis(1));
        }
    }

    /// The process id.
    pub fn pid(&self) -> u32 {
        self.process.pid()
    }

    /// Sends a signal, unless the program has exited.
    pub fn signal(&self, signal: Signal) {
        crate::stall::stall();
        self.process.signal(signal);
    }

    /// Sends SIGSTOP and waits for its effect.
    pub fn pause(&self) {
        self.signal(Signal::STOP);
        let tasks = format!("/proc/{}/task", self.pid());
        wait_until("every thread has stopped", || {
            let threads = fs::read_dir(&tasks).expect("the process runs").flatten();
            threads
                .filter_map(|thread| fs::read_to_string(thread.path().join("stat")).ok())
                .all(|stat| stat.contains(") T "))
        });
    }

    /// Whether SIGSTOP has stopped the program.
    pub fn is_paused(&self) -> bool {
        fs::read_to_string(format!("/proc/{}/stat", self.pid())).is_ok_and(|stat| stat.contains(") T "))
    }

    /// Waits for the exit and the end of stderr. `None` when the program is still running after `timeout`.
    pub fn wait_exit(&self, timeout: Duration) -> Option<ExitStatus> {
        self.process
            .wait_exit(timeout)
            .inspect(|_| self.stderr.wait_end())
    }

    /// Whether the program has exited.
    pub fn has_exited(&self) -> bool {
        self.process.wait_exit(Duration::ZERO).is_some()
    }
}
