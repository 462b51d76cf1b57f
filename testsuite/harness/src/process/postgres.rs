//! A PostgreSQL server, and sessions through `psql`.

use std::io::Write;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::{ChildStdin, Command};

use rustix::process::Signal;
use socket2::Socket;

use super::daemon::Daemon;
use crate::testdir::TestDir;
use crate::wait::TIMEOUT;

/// A running server with an empty database.
pub struct Postgres {
    server: Daemon,
    programs: PathBuf,
    port: u16,
    _reservation: Socket,
    _dir: TestDir,
}

impl Postgres {
    /// Starts a server on a reserved port, or returns the reason why this machine cannot.
    pub fn start((reservation, address): (Socket, SocketAddr)) -> Result<Postgres, String> {
        let dir = TestDir::in_memory("postgres", 1, 1 << 30);
        let bindir = Command::new("pg_config").arg("--bindir").output();
        let bindir = bindir.map_err(|error| format!("pg_config: {error}"))?.stdout;
        let programs = PathBuf::from(String::from_utf8_lossy(&bindir).trim());
        let command = |program: &str| {
            // PostgreSQL refuses to run as root. In a user namespace, it has another user id and the same access to files.
            let mut command = Command::new("env");
            if rustix::process::geteuid().is_root() {
                command.args(["unshare", "--map-user=65534", "--map-group=65534"]);
            }
            command.arg(programs.join(program)).arg("-D").arg(dir.data());
            command
        };
        let created = command("initdb")
            .args(["--username=test", "--auth=trust", "--locale=C", "--no-sync"])
            .output();
        match created.map_err(|error| error.to_string())? {
            output if output.status.success() => {}
            output => return Err(String::from_utf8_lossy(&output.stderr).into_owned()),
        }
        let port = address.port();
        let server =
            Daemon::start(command("postgres").args(["-h", "127.0.0.1", "-k", "", "-p", &port.to_string()]));
        server.logged("ready to accept connections");
        Ok(Postgres {
            server,
            programs,
            port,
            _reservation: reservation,
            _dir: dir,
        })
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
        psql.arg(format!("postgresql://test@127.0.0.1:{}/postgres", self.port));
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
