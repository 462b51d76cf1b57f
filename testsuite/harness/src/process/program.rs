//! Runs a program to its end, with a deadline. A program that the test stops itself is a [`Daemon`](super::Daemon).
//!
//! `cargo test` has no timeout, so a program that hangs would stop the whole run without naming a test. At its deadline,
//! the program is therefore killed, and the test panics with the command and the output so far.

use std::io::{self, Read, Write};
use std::process::{ChildStdin, ChildStdout, Command, Stdio};
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec, poll};

use super::captured::Captured;
use super::kill::Process;

/// The default limit for a program. It only detects a hang, so it is far more than a busy machine needs.
pub const TIMEOUT: Duration = Duration::from_secs(180);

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

/// Runs the command to completion. Panics if it cannot start, and after [`TIMEOUT`].
#[track_caller]
pub fn run(command: &mut Command, stdin: &[u8]) -> Output {
    run_for(command, stdin, TIMEOUT)
}

/// Like [`run`], with another timeout.
#[track_caller]
pub fn run_for(command: &mut Command, stdin: &[u8], timeout: Duration) -> Output {
    let mut running = Running::start(piped(command).stdin(Stdio::piped()), timeout)
        .unwrap_or_else(|error| panic!("{command:?} failed to start: {error}"));
    let (mut pipe, input) = (running.stdin.take().expect("stdin is a pipe"), stdin.to_vec());
    // The program may exit or hang without reading all input, so no caller waits for this thread.
    std::thread::spawn(move || drop(pipe.write_all(&input)));
    let output = running.finish();
    Output {
        code: output.status.code(),
        stdout: text(&output.stdout),
        stderr: text(&output.stderr),
    }
}

/// Runs the command without input, and returns its stdout. Fails if the program cannot start, or if its exit code
/// is not 0. Panics after [`TIMEOUT`].
#[track_caller]
pub fn try_run(command: &mut Command) -> Result<String, String> {
    let output = Running::start(piped(command), TIMEOUT)
        .map_err(|error| format!("{command:?} failed to start: {error}"))?
        .finish();
    let (stdout, stderr) = (text(&output.stdout), text(&output.stderr));
    if !output.status.success() {
        return Err(format!("{command:?} failed, {}: {stdout}{stderr}", output.status));
    }
    Ok(stdout)
}

/// Gives the command no input, and pipes for stdout and stderr.
pub fn piped(command: &mut Command) -> &mut Command {
    command
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
}

/// A started program with its deadline, for a test that chooses the streams or acts meanwhile. Dropping it kills the program.
///
/// Only [`Running::next_line`] and [`Running::finish`] read stdout, so a full pipe holds the program back until then.
#[derive(Debug)]
pub struct Running {
    /// The program's input, if it is a pipe.
    pub stdin: Option<ChildStdin>,
    stdout: Option<ChildStdout>,
    /// The bytes that were read from stdout.
    printed: Vec<u8>,
    stderr: Option<Captured>,
    process: Process,
    command: String,
    started: Instant,
    timeout: Duration,
}

impl Running {
    /// Starts the command with the streams that it has. The program must exit within `timeout` from now.
    pub fn start(command: &mut Command, timeout: Duration) -> io::Result<Running> {
        let mut child = command.spawn()?;
        Ok(Running {
            stdin: child.stdin.take(),
            stdout: child.stdout.take(),
            printed: Vec::new(),
            stderr: child.stderr.take().map(Captured::new),
            process: Process::new(child),
            command: format!("{command:?}"),
            started: Instant::now(),
            timeout,
        })
    }

    /// The next line of stdout without its line break, or `None` at the end. Panics at the deadline.
    #[track_caller]
    pub fn next_line(&mut self) -> Option<String> {
        let start = self.printed.len();
        while let Some(byte) = self.next_byte() {
            self.printed.push(byte);
            if byte == b'\n' {
                break;
            }
        }
        text(&self.printed[start..]).lines().next().map(str::to_owned)
    }

    /// Reads without a buffer, because `poll` would not see the bytes in it.
    #[track_caller]
    fn next_byte(&mut self) -> Option<u8> {
        while !self.time_left().is_zero() {
            let left = Timespec::try_from(self.time_left()).expect("the timeout is not huge");
            let stdout = self.stdout.as_mut().expect("stdout is a pipe");
            if poll(&mut [PollFd::new(stdout, PollFlags::IN)], Some(&left)) == Ok(1) {
                let mut byte = [0];
                return stdout.read_exact(&mut byte).ok().map(|()| byte[0]);
            }
        }
        self.time_out()
    }

    /// Closes the pipe, as `head` does.
    pub fn close_stdout(&mut self) {
        self.stdout = None;
    }

    /// Closes stdin, and waits for the exit. The output includes the lines that were already read. Panics at the deadline.
    #[track_caller]
    pub fn finish(mut self) -> std::process::Output {
        self.stdin = None;
        let stdout = self.stdout.take().map(Captured::new);
        let status = self.process.wait_exit(self.time_left());
        if status.is_some() {
            stdout.iter().chain(&self.stderr).for_each(Captured::wait_end);
        }
        self.printed.extend(bytes(stdout.as_ref()));
        let Some(status) = status else { self.time_out() };
        std::process::Output {
            status,
            stdout: self.printed,
            stderr: bytes(self.stderr.as_ref()),
        }
    }

    fn time_left(&self) -> Duration {
        self.timeout.saturating_sub(self.started.elapsed())
    }

    #[track_caller]
    fn time_out(&self) -> ! {
        panic!(
            "{} has not finished within {:?}\nstdout so far:\n{}\nstderr so far:\n{}",
            self.command,
            self.timeout,
            text(&self.printed),
            text(&bytes(self.stderr.as_ref()))
        );
    }
}

fn bytes(pipe: Option<&Captured>) -> Vec<u8> {
    pipe.map(Captured::bytes).unwrap_or_default()
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

#[cfg(test)]
mod tests {
    use rustix::process::{Pid, Signal, kill_process};

    use super::*;

    const SHORT: Duration = Duration::from_millis(50);

    fn shell(script: &str) -> Command {
        let mut command = Command::new("sh");
        piped(&mut command).args(["-c", script]);
        command
    }

    fn sleeper() -> Running {
        Running::start(piped(Command::new("sleep").arg("60")), SHORT).unwrap()
    }

    #[test]
    #[should_panic(expected = r#""sleep" "60" has not finished within 50ms"#)]
    fn a_hung_program_fails_with_its_name() {
        // The input exceeds the pipe's capacity, so its write hangs too.
        run_for(Command::new("sleep").arg("60"), &vec![0; 1 << 20], SHORT);
    }

    #[test]
    #[should_panic(expected = r#""sleep" "60" has not finished within 50ms"#)]
    fn the_wait_for_a_line_ends_at_the_deadline() {
        sleeper().next_line();
    }

    #[test]
    #[should_panic(expected = "stdout so far:\nread\nunread\n\nstderr so far:\nwarning\n")]
    fn a_timeout_shows_the_output_so_far() {
        // Unlike a shell's echo, cat writes both lines at once.
        let mut command = shell("echo warning >&2; cat <<END\nread\nunread\nEND\nexec sleep 60");
        let mut running = Running::start(&mut command, TIMEOUT).unwrap();
        // A busy machine may start the shell late, so the time runs out only after its output.
        running.next_line();
        running.timeout = SHORT;
        running.finish();
    }

    #[test]
    fn a_grandchild_that_keeps_the_pipes_open_is_not_awaited() {
        // Without the redirection, the shell would give a background job no input.
        let mut command = shell("exec 3<&0; sleep 60 <&3 & echo $!");
        let started = Instant::now();
        let output = run(&mut command, &vec![0; 1 << 20]);
        assert!(
            started.elapsed() < Duration::from_secs(60),
            "the run has waited for `sleep`"
        );
        let grandchild = Pid::from_raw(output.stdout.trim().parse().unwrap()).unwrap();
        kill_process(grandchild, Signal::KILL).unwrap();
    }
}
