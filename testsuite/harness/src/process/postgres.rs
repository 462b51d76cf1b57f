//! A PostgreSQL server, its standbys, and sessions through `psql`.

use std::io::Write;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{ChildStdin, Command};

use rustix::process::Signal;
use socket2::Socket;

use super::daemon::Daemon;
use super::program::try_run;
use crate::testdir::TestDir;
use crate::wait::TIMEOUT;

/// The superuser, who needs no password.
pub const USER: &str = "test";

/// A running server.
pub struct Postgres {
    server: Daemon,
    programs: PathBuf,
    address: SocketAddr,
    _reservation: Socket,
    _dir: TestDir,
}

impl Postgres {
    /// Starts a server with an empty database on a reserved port, or returns the reason why this machine cannot.
    pub fn start(port: (Socket, SocketAddr)) -> Result<Postgres, String> {
        Postgres::start_in(TestDir::in_memory("postgres", 1, 1 << 30), port, &[], &[])
    }

    /// Like [`Postgres::start`], in `dir`, with `settings` of the form `name=value`, and with more environment variables.
    pub fn start_in(
        dir: TestDir,
        port: (Socket, SocketAddr),
        settings: &[&str],
        environment: &[(&str, &str)],
    ) -> Result<Postgres, String> {
        let programs = PathBuf::from(try_run(Command::new("pg_config").arg("--bindir"))?.trim());
        let mut initdb = command(&programs, "initdb", &dir);
        try_run(initdb.args(["--username", USER, "--auth=trust", "--locale=C", "--no-sync"]))?;
        Ok(Postgres::serve(programs, dir, port, settings, environment))
    }

    /// Copies this server into `dir`, and starts the copy as a streaming standby. A slot keeps the log that it still needs.
    pub fn start_standby(
        &self,
        dir: TestDir,
        port: (Socket, SocketAddr),
        settings: &[&str],
    ) -> Result<Postgres, String> {
        let slot = format!("standby_{}", port.1.port());
        try_run(
            command(&self.programs, "pg_basebackup", &dir)
                .args(["--dbname", &self.url(), "--create-slot", "--slot", &slot])
                .args(["--write-recovery-conf", "--checkpoint=fast", "--no-sync"]),
        )?;
        Ok(Postgres::serve(self.programs.clone(), dir, port, settings, &[]))
    }

    fn serve(
        programs: PathBuf,
        dir: TestDir,
        (reservation, address): (Socket, SocketAddr),
        settings: &[&str],
        environment: &[(&str, &str)],
    ) -> Postgres {
        let server = Daemon::start(
            command(&programs, "postgres", &dir)
                .args(["-h", "127.0.0.1", "-k", "", "-p", &address.port().to_string()])
                .args(settings.iter().flat_map(|setting| ["-c", setting]))
                .envs(environment.iter().copied()),
        );
        // A standby accepts "read-only connections".
        server.logged("ready to accept");
        Postgres {
            server,
            programs,
            address,
            _reservation: reservation,
            _dir: dir,
        }
    }

    /// The listening address.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// The id of the main process.
    pub fn pid(&self) -> u32 {
        self.server.pid()
    }

    fn url(&self) -> String {
        format!("postgresql://{USER}@{}/postgres", self.address)
    }

    /// Opens a connection.
    pub fn session(&self) -> Session {
        let mut psql = Command::new(self.programs.join("psql"));
        psql.args([
            "--no-psqlrc",
            "--quiet",
            "--no-align",
            "--tuples-only",
            "--set=ON_ERROR_STOP=1",
        ]);
        psql.arg(self.url());
        let (process, input) = Daemon::start_with_input(&mut psql);
        Session { process, input }
    }
}

impl Drop for Postgres {
    /// After SIGKILL, the server's shared memory would stay.
    fn drop(&mut self) {
        self.server.signal(Signal::QUIT);
        self.server.wait_exit(TIMEOUT);
    }
}

/// One of PostgreSQL's programs, for the data directory in `dir`.
fn command(programs: &Path, program: &str, dir: &TestDir) -> Command {
    // PostgreSQL refuses to run as root, so it gets another user id, and keeps root's access to files.
    // A user namespace would do the same, but only a privileged container can create one.
    let mut command = Command::new("env");
    if rustix::process::geteuid().is_root() {
        command.args(["setpriv", "--reuid=65534", "--regid=65534", "--clear-groups"]);
        command.args(["--inh-caps=+dac_override", "--ambient-caps=+dac_override"]);
    }
    command.arg(programs.join(program)).arg("-D").arg(dir.data());
    command
}

/// One connection.
pub struct Session {
    process: Daemon,
    input: ChildStdin,
}

impl Session {
    /// Runs statements that return one row in all, and returns it with `|` between the columns.
    #[track_caller]
    pub fn row(&mut self, sql: &str) -> String {
        writeln!(self.input, "{sql};").expect("psql runs");
        self.process.ready_line()
    }
}
