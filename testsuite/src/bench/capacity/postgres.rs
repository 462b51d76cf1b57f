//! A PostgreSQL table that does idemd's job: a primary key, an index on the deadline, and synchronous commits.
//!
//! pgbench sends prepared statements from the generator's core. Its `\gset` fails the run unless a statement returns a row.
//! The comparison favours PostgreSQL: its table is smaller, its keys ascend, and its replay is a plain SELECT.

use std::ffi::OsString;
use std::fs;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use rustix::process::Signal;

use super::disk::{Device, disk_bytes, evict, written_bytes};
use super::figures::{CONNECTIONS, Fill, PostgresRound, SAMPLE_EVERY};
use crate::bench::failure::Failure;
use crate::bench::options::Options;
use crate::bench::pin;
use crate::bench::server::{Testbed, kill_with_parent};
use crate::nodes::reserve_port;
use crate::process::kill::Process;

/// PostgreSQL gets a tenth of the operations, which takes about as long, and at most this many.
const OPERATIONS_MAX: u64 = 500_000;

/// The limit for a start and a shutdown.
const TIMEOUT: Duration = Duration::from_secs(120);

const SCHEMA: &str = "
    CREATE TABLE operations (
        key text PRIMARY KEY, fingerprint text NOT NULL, owner text NOT NULL, deadline timestamptz NOT NULL, result text
    );
    CREATE INDEX ON operations (deadline)";

const FILL: &str = r"
\set n :step * :connections + :client_id
\set step :step + 1
INSERT INTO operations VALUES ('order:' || lpad(to_hex(:n::bigint), 14, '0'), :fingerprint, :owner, now() + '1 day')
    ON CONFLICT DO NOTHING RETURNING 1 AS acquired \gset
UPDATE operations SET result = :result WHERE key = 'order:' || lpad(to_hex(:n::bigint), 14, '0')
    AND fingerprint = :fingerprint AND owner = :owner AND result IS NULL RETURNING 1 AS completed \gset
";

const REPLAY: &str = r"
\set n random(0, :operations - 1)
SELECT result AS stored FROM operations WHERE key = 'order:' || lpad(to_hex(:n::bigint), 14, '0')
    AND fingerprint = :fingerprint AND deadline > now() \gset
";

struct Postgres<'a> {
    testbed: &'a Testbed,
    programs: PathBuf,
    dir: PathBuf,
    port: u16,
}

/// Returns `None` if PostgreSQL cannot run on this machine.
pub(super) fn measure(testbed: &Testbed, options: &Options) -> Result<Option<PostgresRound>, Failure> {
    let (_reservation, address) = reserve_port();
    let postgres = Postgres {
        testbed,
        programs: output(Command::new("pg_config").arg("--bindir"))
            .unwrap_or_default()
            .into(),
        dir: testbed.root.join("postgres-capacity"),
        port: address.port(),
    };
    match output(postgres.command("postgres").arg("--version")) {
        Ok(version) => postgres.measure(options, version).map(Some),
        Err(failure) => {
            eprintln!(
                "PostgreSQL is not measured: {failure}. On Debian and Ubuntu: apt-get install postgresql"
            );
            Ok(None)
        }
    }
}

impl Postgres<'_> {
    fn measure(&self, options: &Options, version: String) -> Result<PostgresRound, Failure> {
        let mut initdb = self.command("initdb");
        output(
            initdb
                .args(["--username=bench", "--auth=trust", "--locale=C", "--no-sync"])
                .arg(&self.dir),
        )?;
        let server = self.start()?;
        self.sql(SCHEMA)?;
        let device = Device::watch(&self.dir);
        let each = (options.operations / 10)
            .min(OPERATIONS_MAX)
            .div_ceil(CONNECTIONS);
        let operations = each * CONNECTIONS;
        let variables = [
            "step=0".to_owned(),
            format!("connections={CONNECTIONS}"),
            format!("operations={operations}"),
            format!("fingerprint={}", "f".repeat(64)),
            format!("owner={}", "o".repeat(32)),
            format!("result={}", "r".repeat(options.result_bytes)),
        ];
        let rate = self.pgbench(FILL, each, &variables)?;
        self.sql("CHECKPOINT")?;
        let fill = Fill {
            operations,
            rate,
            written_bytes: written_bytes(server.pid())?,
            device_bytes: device.written_bytes(),
            disk_bytes: disk_bytes(&self.dir)?,
        };
        eprintln!("PostgreSQL completed {operations} operations at {rate:.0}/s");
        // Autovacuum would otherwise do this during the replays.
        self.sql("VACUUM ANALYZE")?;
        stop(&server);
        evict(&self.dir)?;
        let server = self.start()?;
        let replay_rate = self.pgbench(REPLAY, each.div_ceil(SAMPLE_EVERY), &variables)?;
        stop(&server);
        fs::remove_dir_all(&self.dir).map_err(Failure::io(self.dir.display()))?;
        Ok(PostgresRound {
            version,
            fill,
            replay_rate,
        })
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
            .env("PGPORT", self.port.to_string())
            .stdin(Stdio::null());
        command
    }

    /// The cache has the size of idemd's default `result-memory-bytes`. All other settings are PostgreSQL's defaults.
    fn start(&self) -> Result<Process, Failure> {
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
        let child = pin::on_server_core(self.testbed.cores, || {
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

    fn sql(&self, statement: &str) -> Result<String, Failure> {
        output(self.command("psql").args(["--no-psqlrc", "--command", statement]))
    }

    /// Runs `script` `each` times on every connection. Returns the runs per second.
    fn pgbench(&self, script: &str, each: u64, variables: &[String]) -> Result<f64, Failure> {
        let file = &self.dir.with_extension("sql");
        fs::write(file, script).map_err(Failure::io(file.display()))?;
        let text = output(
            self.command("pgbench")
                .args(["--no-vacuum", "--protocol=prepared", "--file"])
                .arg(file)
                .args([
                    format!("--client={CONNECTIONS}"),
                    format!("--transactions={each}"),
                ])
                .args(variables.iter().map(|variable| format!("--define={variable}"))),
        )?;
        let rate = |line: &str| line.strip_prefix("tps = ")?.split(' ').next()?.parse().ok();
        let rate = text.lines().rev().find_map(rate);
        rate.ok_or_else(|| Failure::new(format!("unexpected output of pgbench: {text}")))
    }
}

fn stop(server: &Process) {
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
