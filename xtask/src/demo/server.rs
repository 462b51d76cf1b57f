//! A running `idemd`. Dropping it kills the process, so that no server outlives the demo.

use std::fs::OpenOptions;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError};

use idem_harness::process::Client;
use idem_harness::process::kill::read_lines;
use rustix::process::{Pid, Signal, kill_process};

use super::client::TIMEOUT;
use crate::failure::Failure;

/// The file in the demo's directory that receives the server's stderr.
const LOG: &str = "idemd.log";

pub(super) struct Server {
    child: Child,
    /// Lines of stdout. The channel closes when the process exits.
    lines: Receiver<String>,
    ready: String,
    address: String,
    log: PathBuf,
}

impl Server {
    /// Starts a server in `directory`, and waits until it is ready.
    pub(super) fn start(binary: &Path, directory: &Path, flags: &[&str]) -> Result<Server, Failure> {
        let log = directory.join(LOG);
        let stderr = OpenOptions::new().create(true).append(true).open(&log);
        let mut child = Command::new(binary)
            .args(flags)
            .current_dir(directory)
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(stderr.map_err(Failure::io(log.display()))?)
            .spawn()
            .map_err(Failure::io("starting idemd"))?;
        let stdout = child.stdout.take().expect("stdout is piped");
        let mut server = Server {
            child,
            lines: read_lines(stdout),
            ready: String::new(),
            address: String::new(),
            log,
        };
        server.ready = match server.lines.recv_timeout(TIMEOUT) {
            Ok(line) => line,
            Err(RecvTimeoutError::Timeout) => {
                return Err(server.failure_with_log("timed out waiting for idemd to start"));
            }
            Err(RecvTimeoutError::Disconnected) => {
                return Err(server.failure_with_log("idemd exited during its start"));
            }
        };
        let address = server
            .ready
            .split_whitespace()
            .find_map(|word| word.strip_prefix("addr="));
        server.address = match address {
            Some(address) => address.to_owned(),
            None => return Err(server.failure_with_log(&format!("no address in `{}`", server.ready))),
        };
        Ok(server)
    }

    /// The line that the server printed when it became ready.
    pub(super) fn ready_line(&self) -> &str {
        &self.ready
    }

    pub(super) fn id(&self) -> u32 {
        self.child.id()
    }

    pub(super) fn address(&self) -> &str {
        &self.address
    }

    pub(super) fn connect(&self) -> Result<Client, Failure> {
        let address = self.address.parse().expect("the ready line has an address");
        Client::connect(address).map_err(Failure::io(format!("connecting to {address}")))
    }

    /// SIGKILL: no handler runs, nothing is flushed.
    pub(super) fn kill(mut self) -> Result<(), Failure> {
        self.child.kill().map_err(Failure::io("killing idemd"))?;
        self.wait()?;
        Ok(())
    }

    /// Sends SIGTERM and requires exit code 0.
    pub(super) fn stop(mut self) -> Result<(), Failure> {
        kill_process(Pid::from_child(&self.child), Signal::TERM)
            .map_err(|error| Failure::io("stopping idemd")(error.into()))?;
        let status = self.wait()?;
        if status.success() {
            Ok(())
        } else {
            Err(self.failure_with_log(&format!("idemd did not stop cleanly: {status}")))
        }
    }

    /// Waits for the exit, which closes stdout.
    fn wait(&mut self) -> Result<ExitStatus, Failure> {
        loop {
            match self.lines.recv_timeout(TIMEOUT) {
                Ok(_) => {}
                Err(RecvTimeoutError::Disconnected) => break,
                Err(RecvTimeoutError::Timeout) => {
                    return Err(self.failure_with_log("timed out waiting for idemd to exit"));
                }
            }
        }
        self.child.wait().map_err(Failure::io("waiting for idemd"))
    }

    /// The stderr of all servers of the demo.
    pub(super) fn log(&self) -> String {
        std::fs::read_to_string(&self.log).unwrap_or_default()
    }

    /// A failure that includes the server's last log line.
    fn failure_with_log(&self, what: &str) -> Failure {
        match self.log().lines().last() {
            Some(last) => Failure::new(format!("{what}; last log line: {last}")),
            None => Failure::new(what),
        }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // Both calls fail only when the process has already exited.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
