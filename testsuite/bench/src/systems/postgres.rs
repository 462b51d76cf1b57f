//! A PostgreSQL table that does idemd's job: a primary key, an index on the deadline, and synchronous commits.
//!
//! The table stores no hold, it keeps the deadline of the BEGIN, and its replay is a plain SELECT. All of that
//! favours PostgreSQL. One more connection deletes the expired rows.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::thread::JoinHandle;
use std::time::Duration;

use idem_harness::certificates::Identity;
use idem_harness::nodes::reserve_port;
use idem_harness::process::postgres::{Postgres, Session, USER as SUPERUSER};
use idem_harness::testdir::TestDir;
use idem_harness::wait::wait_until;
use idem_transport::{Stream, Tls};

use super::connection::{PASSWORD, USER};
use super::deployment::{Deployment, Protocol, Status};
use super::postgres_wire::{connect, execute, reply};
use super::reply::Reply;
use super::variant::Variant;
use crate::operation::{Operation, Step};
use crate::plan::Plan;

const SETTINGS: [&str; 7] = [
    // The processes of one load may still be exiting when the next load connects.
    "max_connections=150",
    // The cache has the size of idemd's default `result-memory-bytes`.
    "shared_buffers=256MB",
    // With the default of 1 GB, checkpoints would follow each other closely, and each makes the server log whole pages again.
    "max_wal_size=4GB",
    // With the default of five minutes, no run would contain a checkpoint, and the server would never reuse a log segment.
    "checkpoint_timeout=30s",
    // The defaults vacuum at most once a minute, and slowly. The table replaces all its rows several times in a minute.
    "autovacuum_naptime=5s",
    "autovacuum_vacuum_cost_delay=0",
    // A statement that is planned while the table is nearly empty would scan all of it later.
    "enable_seqscan=off",
];
const SYNCHRONOUS: &str = "synchronous_standby_names=ANY 1 (*)";

/// A vacuum that truncates the table locks it, and the table would grow again at once.
const SCHEMA: &str = "
    CREATE TABLE operations (
        key text PRIMARY KEY, fingerprint text NOT NULL, owner text NOT NULL, deadline timestamptz NOT NULL, result bytea
    ) WITH (vacuum_truncate = off);
    CREATE INDEX ON operations (deadline)";

const COMPLETE: &str =
    "UPDATE operations SET result = $4 WHERE key = $1 AND fingerprint = $2 AND owner = $3 AND result IS NULL";
const REPLAY: &str = "SELECT result FROM operations WHERE key = $1 AND fingerprint = $2 AND deadline > now()";

const DELETE_BATCH_ROWS: usize = 1000;
const DELETE_PAUSE: Duration = Duration::from_millis(100);

pub(super) struct PostgresDeployment {
    _deleter: Deleter,
    /// It stays open, because a new connection would cost the server a process.
    session: Mutex<Session>,
    standbys: Vec<Postgres>,
    primary: Postgres,
    directory: PathBuf,
    tls: Option<Tls>,
    retention: Duration,
    _files: TestDir,
}

impl PostgresDeployment {
    pub(super) fn start(
        plan: &Plan,
        standbys: usize,
        variant: Variant,
        retention: Duration,
    ) -> PostgresDeployment {
        let (dir, files) = (plan.directory("postgres"), plan.directory("files"));
        let (environment, identity) = (variant.environment(files.path()), variant.identity(files.path()));
        let environment = Vec::from_iter(environment.iter().map(|(name, value)| (*name, value.as_str())));
        let tls_settings = identity
            .as_ref()
            .map(|identity| tls_settings(identity, files.path()));
        let mut settings = SETTINGS.to_vec();
        settings.extend((standbys > 0).then_some(SYNCHRONOUS));
        settings.extend(tls_settings.iter().flatten().map(String::as_str));

        let directory = dir.data();
        let primary = Postgres::start_in(dir, reserve_port(), &settings, &environment)
            .unwrap_or_else(|reason| panic!("{reason}"));
        let start_standby = |_| {
            let standby = primary.start_standby(plan.directory("standby"), reserve_port(), &SETTINGS);
            standby.unwrap_or_else(|reason| panic!("{reason}"))
        };
        let standbys = Vec::from_iter((0..standbys).map(start_standby));
        let mut session = primary.session();
        wait_until("the standbys are synchronous", || {
            synchronous_standbys(&mut session) == standbys.len()
        });
        let durability = session.row(&format!(
            "{SCHEMA}; CREATE USER {USER} PASSWORD '{PASSWORD}'; GRANT ALL ON operations TO {USER};
             SELECT current_setting('fsync'), current_setting('synchronous_commit')"
        ));
        assert_eq!(durability, "on|on", "PostgreSQL does not sync its commits");
        PostgresDeployment {
            _deleter: Deleter::start(primary.session()),
            session: Mutex::new(session),
            standbys,
            primary,
            directory,
            tls: identity.map(|identity| identity.tls()),
            retention,
            _files: files,
        }
    }

    fn session(&self) -> std::sync::MutexGuard<'_, Session> {
        self.session.lock().expect("no earlier query has failed")
    }

    fn number(&self, sql: &str) -> u64 {
        self.session()
            .row(sql)
            .parse()
            .expect("the query returns a number")
    }
}

/// The generator's user can connect only with TLS and its password. The benchmark's own sessions need neither.
fn tls_settings(identity: &Identity, dir: &Path) -> [String; 4] {
    let rules = dir.join("pg_hba.conf");
    fs::write(
        &rules,
        format!("hostssl all {USER} all password\nhost all {SUPERUSER} all trust\n"),
    )
    // PostgreSQL refuses a key that other users can read.
    .and_then(|()| fs::set_permissions(&identity.key, fs::Permissions::from_mode(0o600)))
    .expect("the directory is writable");
    [
        "ssl=on".to_owned(),
        format!("ssl_cert_file={}", identity.cert.display()),
        format!("ssl_key_file={}", identity.key.display()),
        format!("hba_file={}", rules.display()),
    ]
}

fn synchronous_standbys(session: &mut Session) -> usize {
    let count = session
        .row("SELECT count(*) FROM pg_stat_replication WHERE state = 'streaming' AND sync_state = 'quorum'");
    count.parse().expect("a count is a number")
}

impl Protocol for PostgresDeployment {
    fn connect(&self, _shard: usize) -> Stream {
        let begin = format!(
            "INSERT INTO operations VALUES ($1, $2, $3, now() + '{} ms') ON CONFLICT DO NOTHING",
            self.retention.as_millis()
        );
        let statements = [
            ("begin", begin.as_str()),
            ("complete", COMPLETE),
            ("replay", REPLAY),
        ];
        connect(self.primary.address(), self.tls.as_ref(), &statements)
    }

    fn request(&self, step: Step, operation: &Operation, out: &mut Vec<u8>) -> Reply {
        let Operation {
            key,
            fingerprint,
            owner,
            ..
        } = operation;
        let (request, reply) = match step {
            Step::Begin => (
                execute("begin", &[key, fingerprint, owner]),
                reply(None, "INSERT 0 1"),
            ),
            Step::Duplicate => {
                unreachable!("only the part `commands` has this step, and it does not run PostgreSQL")
            }
            Step::Complete => (
                execute("complete", &[key, fingerprint, owner, &operation.result()]),
                reply(None, "UPDATE 1"),
            ),
            Step::Replay => (
                execute("replay", &[key, fingerprint]),
                reply(Some(&[&operation.result()]), "SELECT 1"),
            ),
        };
        out.extend_from_slice(&request);
        Reply::exactly(reply)
    }
}

impl Deployment for PostgresDeployment {
    fn pids(&self) -> Vec<u32> {
        vec![self.primary.pid()]
    }

    fn directories(&self) -> Vec<PathBuf> {
        vec![self.directory.clone()]
    }

    /// Counting the rows would scan the table. The statistics cost nothing, and lag by about a second under load.
    fn status(&self) -> Status {
        let checkpoints = if self.number("SHOW server_version_num") >= 170_000 {
            "SELECT num_timed + num_requested FROM pg_stat_checkpointer"
        } else {
            "SELECT checkpoints_timed + checkpoints_req FROM pg_stat_bgwriter"
        };
        Status {
            records: self.number(
                "SELECT greatest(0, pg_stat_get_tuples_inserted('operations'::regclass)
                                  - pg_stat_get_tuples_deleted('operations'::regclass))",
            ),
            snapshots: self.number(checkpoints),
            ..Status::default()
        }
    }

    fn has(&self, operation: &Operation) -> bool {
        let key = operation.key.escape_ascii();
        self.number(&format!("SELECT count(*) FROM operations WHERE key = '{key}'")) == 1
    }

    /// A commit waits for a standby without a limit, so no reply can have come without one.
    fn check_replicas(&self) -> Option<String> {
        assert_eq!(
            synchronous_standbys(&mut self.session()),
            self.standbys.len(),
            "PostgreSQL has lost a standby"
        );
        None
    }
}

/// A thread that deletes expired rows in small batches, until this value is dropped.
struct Deleter(Option<(Sender<()>, JoinHandle<()>)>);

impl Deleter {
    fn start(mut session: Session) -> Deleter {
        // A deletion that a crash undoes is simply repeated, so it need not wait for a sync or a standby.
        session.row("SELECT set_config('synchronous_commit', 'off', false)");
        let delete = format!(
            "WITH deleted AS (
                DELETE FROM operations WHERE ctid = ANY (ARRAY(
                    SELECT ctid FROM operations WHERE deadline < now() ORDER BY deadline LIMIT {DELETE_BATCH_ROWS}
                )) RETURNING 1
            ) SELECT count(*) FROM deleted"
        );
        let (running, stopped) = channel();
        let thread = std::thread::spawn(move || {
            let mut pause = DELETE_PAUSE;
            while stopped.recv_timeout(pause) == Err(RecvTimeoutError::Timeout) {
                let is_behind = session.row(&delete) == DELETE_BATCH_ROWS.to_string();
                pause = if is_behind { Duration::ZERO } else { DELETE_PAUSE };
            }
        });
        Deleter(Some((running, thread)))
    }
}

impl Drop for Deleter {
    fn drop(&mut self) {
        let (running, thread) = self.0.take().expect("a value is dropped once");
        drop(running);
        let has_worked = thread.join().is_ok();
        assert!(
            has_worked || std::thread::panicking(),
            "PostgreSQL's deletion of expired rows has failed"
        );
    }
}
