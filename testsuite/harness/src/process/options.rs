//! The command line of a test's server.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use idem_transport::Tls;

use super::client::{Client, ClientError};
use super::timeouts::Timeouts;
use crate::certificates::Identity;

/// The limit for a start or a shutdown, with margin for slow machines.
pub(super) const START_TIMEOUT: Duration = Duration::from_secs(30);

/// How a server is started.
///
/// A test's server is *quiet*: it acts only when the test does, so that the speed of the machine cannot change the outcome.
/// It suspects no other node ([`Timeouts::PATIENT`]), and does not scrub. It also stays below the 256 MB of log and of results at
/// which a server appends a Seal and takes a snapshot. Only a command causes those, such as SAVE or a deletion that empties a
/// result file. A test asks for what it needs beyond that:
///
/// | the test | calls |
/// |---|---|
/// | checks that a failure is detected | [`real_timeouts`](Self::real_timeouts) |
/// | needs results on the disk | [`spilling`](Self::spilling) |
/// | injects faults under load, and should meet races by chance | [`busy`](Self::busy), often with [`small_files`](Self::small_files) |
/// | counts or damages certain files, or compares exact counters | [`fixed_layout`](Self::fixed_layout) |
///
/// The test's own flags win over the configuration file, and that file wins over the harness's defaults. The file is the test's
/// own `--config`, or else the one that `IDEM_TEST_CONFIG` names.
#[derive(Clone, Debug)]
pub struct IdemdOptions {
    binary: PathBuf,
    prefix: Vec<OsString>,
    args: Vec<OsString>,
    environment: Vec<(OsString, OsString)>,
    port: u16,
    peer_port: Option<u16>,
    /// The harness's certificates, if the port is a TLS port.
    tls: Option<Tls>,
    /// The harness's user and password.
    login: Option<[&'static str; 2]>,
    /// The options in which the harness departs from the server's defaults.
    defaults: BTreeMap<&'static str, String>,
    test_config: Option<PathBuf>,
    pub(super) start_timeout: Duration,
}

impl Default for IdemdOptions {
    fn default() -> Self {
        IdemdOptions::for_binary(super::binaries::idemd())
    }
}

impl IdemdOptions {
    /// The options of a quiet server, for another executable such as the sabotage build.
    pub fn for_binary(binary: &Path) -> IdemdOptions {
        let mut options = IdemdOptions::unmodified(binary)
            .timeouts(Timeouts::PATIENT)
            .with_default("scrub-interval-seconds", "0")
            // This saves each test a `walctl init`. `without("auto-init")` gives the server's default.
            .with_default("auto-init", "yes")
            // `Node::settle` needs DEBUG.
            .with_default("enable-debug-command", "yes");
        if !crate::env::is_long() {
            // Each start would otherwise fill 192 MiB with zeros.
            options = options.with_default("wal-segment-bytes", "8mb");
        }
        options.test_config = std::env::var_os("IDEM_TEST_CONFIG").map(PathBuf::from);
        options
    }

    /// The server as a user starts it, with neither the harness's defaults nor `IDEM_TEST_CONFIG`.
    pub fn unmodified(binary: &Path) -> IdemdOptions {
        IdemdOptions {
            binary: binary.to_owned(),
            prefix: Vec::new(),
            args: Vec::new(),
            environment: Vec::new(),
            port: 0,
            peer_port: None,
            tls: None,
            login: None,
            defaults: BTreeMap::new(),
            test_config: None,
            start_timeout: START_TIMEOUT,
        }
    }

    fn with_default(mut self, name: &'static str, value: &str) -> Self {
        self.defaults.insert(name, value.to_owned());
        self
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
        self.port = port;
        self
    }

    /// Sets the port on which a cluster node or a shard listens for other nodes, unless the test gives `--peer-port`.
    /// A single server ignores it.
    #[must_use]
    pub fn peer_port(mut self, port: u16) -> Self {
        self.peer_port = Some(port);
        self
    }

    /// Sets the certificate, key and CA files.
    #[must_use]
    pub fn identity(mut self, identity: &Identity) -> Self {
        self.args.extend(identity.flags().into_iter().map(OsString::from));
        self
    }

    /// Adds `--name value`, in place of any earlier value.
    #[must_use]
    pub fn option(mut self, name: &str, value: impl AsRef<OsStr>) -> Self {
        self = self.without(name);
        self.args.push(format!("--{name}").into());
        self.args.push(value.as_ref().to_owned());
        self
    }

    /// Removes `--name value`, whether the test or the harness has added it.
    #[must_use]
    pub fn without(mut self, name: &str) -> Self {
        if let Some(at) = self.args.iter().position(|arg| *arg == *format!("--{name}")) {
            self.args.drain(at..at + 2);
        }
        self.defaults.remove(name);
        self
    }

    /// Sets the four timeouts of the failure detection.
    #[must_use]
    pub fn timeouts(mut self, timeouts: Timeouts) -> Self {
        for (name, ms) in timeouts.options() {
            self = self.with_default(name, &ms.to_string());
        }
        self
    }

    /// Leaves the timeouts at the server's defaults. A busy machine can then cause a failover or a removal at any time.
    #[must_use]
    pub fn real_timeouts(mut self) -> Self {
        for (name, _) in Timeouts::REAL.options() {
            self = self.without(name);
        }
        self
    }

    /// Moves every result to the disk at once. The server then appends Seals by itself, up to ten a second.
    #[must_use]
    pub fn spilling(self) -> Self {
        self.with_default("result-memory-bytes", "1")
    }

    /// The opposite of quiet, for tests of faults: real timeouts, spilling, and the server's own schedule for scrubbing.
    #[must_use]
    pub fn busy(self) -> Self {
        self.real_timeouts().spilling().without("scrub-interval-seconds")
    }

    /// Small files, so that a short test sees rotations, spilling, snapshots and retention.
    #[must_use]
    pub fn small_files(self) -> Self {
        self.spilling()
            .option("wal-segment-bytes", "1mb")
            .option("snapshot-wal-bytes", "512kb")
            .option("wal-keep-bytes", "0")
    }

    /// Declares that the test depends on the layout of files or on exact counters. Its server ignores `IDEM_TEST_CONFIG`,
    /// which could add Seals and snapshots anywhere.
    #[must_use]
    pub fn fixed_layout(mut self) -> Self {
        self.test_config = None;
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

    /// The command that starts the server, for a test that needs its own stdout or stderr.
    pub fn command(&self, dir: &Path) -> Command {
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
            .arg(self.port.to_string())
            .arg("--dir")
            .arg(dir)
            .args(&self.args);
        if let Some(port) = self.peer_port
            && !self.has_flag("peer-port")
        {
            command.arg("--peer-port").arg(port.to_string());
        }
        self.add_test_settings(&mut command);
        command.envs(self.environment.iter().map(|(name, value)| (name, value)));
        command
    }

    fn has_flag(&self, name: &str) -> bool {
        self.args.iter().any(|arg| *arg == *format!("--{name}"))
    }

    /// Adds `IDEM_TEST_CONFIG` and the harness's defaults. The server prefers any flag to its file, so a default is left out if
    /// the file has that option.
    fn add_test_settings(&self, command: &mut Command) {
        let own_file = self.args.iter().skip_while(|arg| *arg != "--config").nth(1);
        if let (None, Some(file)) = (own_file, &self.test_config) {
            command.arg("--config").arg(file);
        }
        let file = own_file.map(Path::new).or(self.test_config.as_deref());
        // The server reports a file that cannot be read.
        let config = file.and_then(|file| std::fs::read_to_string(file).ok());
        let config = config.unwrap_or_default();
        let configured = Vec::from_iter(
            config
                .lines()
                .filter_map(|line| Some(line.split_once('=')?.0.trim())),
        );
        for (name, value) in &self.defaults {
            if !self.has_flag(name) && !configured.contains(name) {
                command.arg(format!("--{name}")).arg(value);
            }
        }
    }
}
