//! A PostgreSQL table that does idemd's job: a primary key, an index on the deadline, and synchronous commits.
//!
//! pgbench sends prepared statements from the generator's core. Its `\gset` fails the run unless a statement returns a row.
//! The comparison favours PostgreSQL: its table is smaller, its keys ascend, and its replay is a plain SELECT.

use std::ffi::OsString;
use std::fs;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use idem_harness::nodes::reserve_port;
use idem_harness::process::kill::Process;
use rustix::process::Signal;
use socket2::Socket;

use super::failure::Failure;
use super::options::Options;
use super::pin::{self, Cores};
use super::server::{Testbed, kill_with_parent};

/// The limit for a start and a shutdown.
const TIMEOUT: Duration = Duration::from_secs(120);

const SCHEMA: &str = "
    CREATE TABLE operations (
        key text PRIMARY KEY, fingerprint text NOT NULL, owner text NOT NULL, deadline timestamptz NOT NULL, result text
    );
    CREATE INDEX ON operations (deadline)";

pub(super) const FILL: &str = r"
\set n :step * :connections + :client_id
\set step :step + 1
INSERT INTO operations VALUES ('order:' || lpad(to_hex(:n::bigint), 14, '0'), :fingerprint, :owner, now() + '1 day')
    ON CONFLICT DO NOTHING RETURNING 1 AS acquired \gset
UPDATE operations SET result = :result WHERE key = 'order:' || lpad(to_hex(:n::bigint), 14, '0')
    AND fingerprint = :fingerprint AND owner = :owner AND result IS NULL RETURNING 1 AS completed \gset
";

pub(super) const REPLAY: &str = r"
\set n random(0, :operations - 1)
SELECT result AS stored FROM operations WHERE key = 'order:' || lpad(to_hex(:n::bigint), 14, '0')
    AND fingerprint = :fingerprint AND deadline > now() \gset
";

pub(super) struct Postgres {
    pub(super) version: String,
    pub(super) dir: PathBuf,
    programs: PathBuf,
    /// `None` for a standby, which runs on the caller's core.
    cores: Option<Cores>,
    port: (Socket, SocketAddr),
}

impl Postgres {
    /// Returns `None` if PostgreSQL cannot run on this machine.
    pub(super) fn find(testbed: &Testbed) -> Option<Postgres> {
        let postgres = Postgres {
            version: String::new(),
            dir: testbed.root.join("postgres"),
            programs: output(Command::new("pg_config").arg("--bindir"))
                .unwrap_or_default()
                .into(),
            cores: testbed.cores,
            port: reserve_port(),
        };
        match output(postgres.command("postgres").arg("--version")) {
            Ok(version) => Some(Postgres { version, ..postgres }),
            Err(failure) => {
                eprintln!(
                    "PostgreSQL is not measured: {failure}. On Debian and Ubuntu: apt-get install postgresql"
                );
                None
            }
        }
    }

    /// Starts a new server with an empty table.
    pub(super) fn create(&self) -> Result<Process, Failure> {
        let mut initdb = self.command("initdb");
        output(
            initdb
                .args(["--username=bench", "--auth=trust", "--locale=C", "--no-sync"])
                .arg(&self.dir),
        )?;
        let server = self.start()?;
        self.sql(SCHEMA)?;
        Ok(server)
    }

    /// Copies the running server. The copy starts as a streaming standby.
    pub(super) fn copy(&self, name: &str) -> Result<Postgres, Failure> {
        let dir = self.dir.with_file_name(name);
        output(
            self.command("pg_basebackup")
                .args([
                    "--write-recovery-conf",
                    "--checkpoint=fast",
                    "--no-sync",
                    "--create-slot",
                    "--slot",
                    name,
                    "--pgdata",
                ])
                .arg(&dir),
        )?;
        Ok(Postgres {
            version: self.version.clone(),
            dir,
            programs: self.programs.clone(),
            cores: None,
            port: reserve_port(),
        })
    }

    /// Stops the server and removes its directory.
    pub(super) fn remove(&self, server: &Process) -> Result<(), Failure> {
        // SIGQUIT skips the last checkpoint.
        server.signal(Signal::QUIT);
        server.wait_exit(TIMEOUT);
        fs::remove_dir_all(&self.dir).map_err(Failure::io(self.dir.display()))
    }

    fn command(&self, program: &str) -> Command {
        let mut words = Vec::new();
        // PostgreSQL refuses to run as root. In a user namespace, it has another user id and the same access to files.
        if rustix::process::geteuid().is_root() {
            words.extend(["unshare", "--map-user=65534", "--map-group=65534"].map(OsString::from));
        }
        words.extend(kill_with_parent());
        words.push(self.programs.join(program).into());
        let mut command = Command::new(&words[0]);
        command
            .args(&words[1..])
            .envs([
                ("PGHOST", "127.0.0.1"),
                ("PGUSER", "bench"),
                ("PGDATABASE", "postgres"),
            ])
            .env("PGPORT", self.port.1.port().to_string())
            .stdin(Stdio::null());
        command
    }

    /// The cache has the size of idemd's default `result-memory-bytes`. All other settings are PostgreSQL's defaults.
    pub(super) fn start(&self) -> Result<Process, Failure> {
        let log = self.dir.with_extension("log");
        let mut command = self.command("postgres");
        command
            .arg("-D")
            .arg(&self.dir)
            .args([
                "--shared_buffers=256MB",
                "--listen_addresses=127.0.0.1",
                "--unix_socket_directories=",
            ])
            .stderr(fs::File::create(&log).map_err(Failure::io(log.display()))?);
        let child = pin::on_server_core(self.cores, || {
            command.spawn().map_err(Failure::io("starting PostgreSQL"))
        })?;
        let (server, began) = (Process::new(child), Instant::now());
        while self.sql("SELECT").is_err() {
            if server.wait_exit(Duration::from_millis(20)).is_some() || began.elapsed() > TIMEOUT {
                let log = fs::read_to_string(log).unwrap_or_default();
                return Err(Failure::new(format!("PostgreSQL failed to start: {log}")));
            }
        }
        Ok(server)
    }

    pub(super) fn sql(&self, statement: &str) -> Result<String, Failure> {
        output(
            self.command("psql")
                .args(["--no-psqlrc", "--tuples-only", "--command", statement]),
        )
    }

    /// Runs `script` on every connection. `flags` must limit the run and define `step`. Returns the runs per second.
    pub(super) fn pgbench(
        &self,
        script: &str,
        connections: u64,
        options: &Options,
        flags: &[String],
    ) -> Result<f64, Failure> {
        let file = &self.dir.with_extension("sql");
        fs::write(file, script).map_err(Failure::io(file.display()))?;
        let text = output(
            self.command("pgbench")
                .args(["--no-vacuum", "--protocol=prepared", "--file"])
                .arg(file)
                .args([
                    format!("--client={connections}"),
                    format!("--define=connections={connections}"),
                    format!("--define=fingerprint={}", "f".repeat(64)),
                    format!("--define=owner={}", "o".repeat(32)),
                    format!("--define=result={}", "r".repeat(options.result_bytes)),
                ])
                .args(flags),
        )?;
        let rate = |line: &str| line.strip_prefix("tps = ")?.split(' ').next()?.parse().ok();
        let rate = text.lines().rev().find_map(rate);
        rate.ok_or_else(|| Failure::new(format!("unexpected output of pgbench: {text}")))
    }
}

pub(super) fn stop(server: &Process) {
    server.signal(Signal::INT);
    server.wait_exit(TIMEOUT);
}

/// Runs a program to its end, and returns its stdout.
fn output(command: &mut Command) -> Result<String, Failure> {
    let program = command.get_program().display().to_string();
    let output = command.output().map_err(Failure::io(program))?;
    if !output.status.success() {
        return Err(Failure::new(String::from_utf8_lossy(&output.stderr).trim()));
    }
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
