//! Starts `idemd`, waits for its ready line, and kills it on drop.

use std::ffi::{OsStr, OsString};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};
use std::sync::mpsc::RecvTimeoutError;
use std::time::Duration;

use idem_transport::Tls;
use rustix::process::Signal;

use super::client::{Client, ClientError};
use super::daemon::Daemon;
use super::ready::Ready;
use crate::certificates::Identity;

/// The limit for a start or a shutdown, with margin for slow machines.
const START_TIMEOUT: Duration = Duration::from_secs(30);

/// How a server is started.
#[derive(Clone, Debug)]
pub struct IdemdOptions {
    binary: PathBuf,
    prefix: Vec<OsString>,
    args: Vec<OsString>,
    environment: Vec<(OsString, OsString)>,
    port: Option<u16>,
    /// The harness's certificates, if the port is a TLS port.
    tls: Option<Tls>,
    /// The harness's user and password.
    login: Option<[&'static str; 2]>,
    /// Segments have 8 MiB unless the test configures them. Otherwise each start would zero-fill 192 MiB.
    has_small_segments: bool,
    is_spilling: bool,
    uses_test_config: bool,
    start_timeout: Duration,
}

impl Default for IdemdOptions {
    fn default() -> Self {
        IdemdOptions {
            has_small_segments: !crate::env::is_long(),
            ..IdemdOptions::for_binary(super::binaries::idemd())
        }
    }
}

impl IdemdOptions {
    /// Default options for another executable, such as the sabotage build.
    pub fn for_binary(binary: &Path) -> IdemdOptions {
        IdemdOptions {
            binary: binary.to_owned(),
            prefix: Vec::new(),
            args: Vec::new(),
            environment: Vec::new(),
            port: Some(0),
            tls: None,
            login: None,
            has_small_segments: false,
            is_spilling: false,
            uses_test_config: true,
            start_timeout: START_TIMEOUT,
        }
    }

    /// Runs another executable.
    #[must_use]
    pub fn binary(mut self, binary: impl Into<PathBuf>) -> Self {
        self.binary = binary.into();
        self
    }

    /// Uses a fixed port, so that clients can reconnect after a restart.
    #[must_use]
    pub fn port(mut self, port: u16) -> Self {
        self.port = Some(port);
        self
    }

    /// Sets `--port off`.
    #[must_use]
    pub fn port_off(mut self) -> Self {
        self.port = None;
        self
    }

    /// Sets the certificate, key and CA files.
    #[must_use]
    pub fn identity(mut self, identity: &Identity) -> Self {
        self.args.extend(identity.flags().into_iter().map(OsString::from));
        self
    }

    /// Adds `--name value`.
    #[must_use]
    pub fn option(mut self, name: &str, value: impl AsRef<OsStr>) -> Self {
        self.args.push(format!("--{name}").into());
        self.args.push(value.as_ref().to_owned());
        self
    }

    /// Removes `--name value`.
    #[must_use]
    pub fn without(mut self, name: &str) -> Self {
        if let Some(at) = self.args.iter().position(|arg| *arg == *format!("--{name}")) {
            self.args.drain(at..at + 2);
        }
        self
    }

    /// Moves every result to the disk at once, unless the test sets `result-memory-bytes` or uses a configuration file.
    #[must_use]
    pub fn spilling(mut self) -> Self {
        self.is_spilling = true;
        self
    }

    /// Small files, so that a short test sees rotations, spilling, snapshots and retention.
    #[must_use]
    pub fn small_files(self) -> Self {
        self.spilling()
            .option("wal-segment-bytes", "1mb")
            .option("snapshot-wal-bytes", "512kb")
            .option("wal-keep-bytes", "0")
    }

    /// Ignores the configuration file that `IDEM_TEST_CONFIG` names.
    #[must_use]
    pub fn without_test_config(mut self) -> Self {
        self.uses_test_config = false;
        self
    }

    /// Sets how long the server may take until its ready line.
    #[must_use]
    pub fn start_timeout(mut self, timeout: Duration) -> Self {
        self.start_timeout = timeout;
        self
    }

    /// Sets an environment variable.
    #[must_use]
    pub fn env(mut self, name: &str, value: &str) -> Self {
        self.environment.push((name.into(), value.into()));
        self
    }

    /// Starts the server through a wrapper such as `strace -D` or `nsenter`. The wrapper must `exec` the server, so
    /// that the pid stays the same.
    #[must_use]
    pub fn through(mut self, prefix: Vec<OsString>) -> Self {
        self.prefix = prefix;
        self
    }

    /// Sets the certificate files and `tls-replication`.
    #[must_use]
    pub fn tls_links(self, identity: &Identity) -> Self {
        self.identity(identity).option("tls-replication", "yes")
    }

    /// Makes the port a TLS port. [`IdemdOptions::connect`] then uses the certificates of `client`.
    #[must_use]
    pub fn tls_only(mut self, client: Tls) -> Self {
        self.tls = Some(client);
        self.option("port", "off")
    }

    /// Makes [`IdemdOptions::connect`] log in.
    #[must_use]
    pub fn login(mut self, user: &'static str, password: &'static str) -> Self {
        self.login = Some([user, password]);
        self
    }

    /// Connects to a server that runs with these options.
    pub fn connect(&self, address: SocketAddr) -> Result<Client, ClientError> {
        let mut client = Client::connect_with(address, self.tls.as_ref()).map_err(ClientError::Io)?;
        if let Some([user, password]) = self.login {
            client.call(&["AUTH", user, password].map(str::as_bytes))?;
        }
        Ok(client)
    }

    fn command(&self, dir: &Path) -> Command {
        let mut words = self
            .prefix
            .iter()
            .map(OsString::as_os_str)
            .chain([self.binary.as_os_str()]);
        let mut command = Command::new(words.next().expect("there is at least the binary"));
        command
            .args(words)
            .arg(if self.tls.is_some() {
                "--tls-port"
            } else {
                "--port"
            })
            .arg(self.port.map_or("off".to_owned(), |port| port.to_string()))
            .arg("--dir")
            .arg(dir)
            .args(&self.args);
        let has = |flag: &str| self.args.iter().any(|arg| arg == flag);
        // The tests' configuration files set sizes.
        let lacks_sizes = !has("--config");
        for (is_wanted, flag, value) in [
            (
                self.has_small_segments && lacks_sizes,
                "--wal-segment-bytes",
                "8mb",
            ),
            (self.is_spilling && lacks_sizes, "--result-memory-bytes", "1"),
        ] {
            if is_wanted && !has(flag) {
                command.args([flag, value]);
            }
        }
        if let Some(file) = std::env::var_os("IDEM_TEST_CONFIG")
            && self.uses_test_config
            && !self.args.iter().any(|arg| arg == "--config")
        {
            command.arg("--config").arg(file);
        }
        command.envs(self.environment.iter().map(|(name, value)| (name, value)));
        command
    }
}

/// A start that did not end in a ready line.
#[derive(Debug)]
pub struct StartFailure {
    /// `None` when the start timed out and the harness killed the process.
    pub status: Option<ExitStatus>,
    /// The parse error, when stdout had a line other than the ready line.
    pub stdout: String,
    /// The server's stderr.
    pub stderr: String,
}

impl StartFailure {
    /// The exit code; −1 after a signal or a timeout.
    pub fn code(&self) -> i32 {
        self.status.and_then(|status| status.code()).unwrap_or(-1)
    }
}

/// A running server.
#[derive(Debug)]
pub struct Idemd {
    process: Daemon,
    ready: Ready,
}

impl Idemd {
    /// Starts a server and waits until it is ready. Panics with the server's output when the start fails.
    pub fn start(dir: &Path, options: &IdemdOptions) -> Idemd {
        match Idemd::try_start(dir, options) {
            Ok(server) => server,
            Err(failure) => panic!(
                "idemd failed to start in {} ({:?})\nstdout: {}\nstderr:\n{}",
                dir.display(),
                failure.status,
                failure.stdout,
                failure.stderr
            ),
        }
    }

    /// Like [`Idemd::start`], but returns the failure.
    pub fn try_start(dir: &Path, options: &IdemdOptions) -> Result<Idemd, StartFailure> {
        let process = Idemd::start_without_waiting(dir, options);
        let line = process.next_line(options.start_timeout);
        let stdout = match line.as_deref().map(Ready::parse) {
            Ok(Ok(ready)) => return Ok(Idemd { process, ready }),
            Ok(Err(error)) => error,
            Err(_) => String::new(),
        };
        if line != Err(RecvTimeoutError::Disconnected) {
            process.signal(Signal::KILL);
        }
        Err(StartFailure {
            status: process
                .wait_exit(START_TIMEOUT)
                .filter(|_| line != Err(RecvTimeoutError::Timeout)),
            stdout,
            stderr: process.stderr(),
        })
    }

    /// Starts a server without waiting for the ready line. Dropping the result kills it.
    pub fn start_without_waiting(dir: &Path, options: &IdemdOptions) -> Daemon {
        Daemon::start(&mut options.command(dir))
    }

    /// The listening address.
    pub fn address(&self) -> SocketAddr {
        self.ready.address
    }

    /// The parsed ready line.
    pub fn ready(&self) -> &Ready {
        &self.ready
    }

    /// The process, with its output after the ready line.
    pub fn daemon(&self) -> &Daemon {
        &self.process
    }

    /// The process id.
    pub fn pid(&self) -> u32 {
        self.process.pid()
    }

    /// A new connection.
    pub fn client(&self) -> Client {
        Client::connect(self.address())
            .unwrap_or_else(|error| panic!("cannot connect to {}: {error}", self.address()))
    }

    /// The stderr output so far. It is complete once [`Idemd::wait_exit`] has returned.
    pub fn stderr(&self) -> String {
        self.process.stderr()
    }

    /// Sends SIGKILL and waits for the exit.
    pub fn sigkill(&self) -> ExitStatus {
        self.signal(Signal::KILL);
        self.wait_exit(START_TIMEOUT)
    }

    /// Sends a signal, unless the server has exited.
    pub fn signal(&self, signal: Signal) {
        self.process.signal(signal);
    }

    /// Sends SIGSTOP and waits for its effect.
    pub fn pause(&self) {
        self.process.pause();
    }

    /// Sends SIGTERM without waiting for the exit.
    pub fn sigterm(&self) {
        self.signal(Signal::TERM);
    }

    /// Waits for the exit. Panics when the server is still running after `timeout`.
    pub fn wait_exit(&self, timeout: Duration) -> ExitStatus {
        self.process.wait_exit(timeout).unwrap_or_else(|| {
            panic!(
                "idemd is still running after {timeout:?}; stderr:\n{}",
                self.stderr()
            )
        })
    }

    /// Whether the process has exited.
    pub fn has_exited(&self) -> bool {
        self.process.has_exited()
    }

    /// Sends SIGTERM and asserts exit code 0.
    pub fn stop(self) {
        self.sigterm();
        let status = self.wait_exit(START_TIMEOUT);
        assert_eq!(
            status.code(),
            Some(0),
            "a stop by SIGTERM is clean; stderr:\n{}",
            self.stderr()
        );
    }
}
