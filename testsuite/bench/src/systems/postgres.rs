//! A PostgreSQL table that does idemd's job: a primary key, an index on the deadline, and synchronous commits.
//!
//! The table stores no hold, its UPDATE changes no indexed column, and its replay is a plain SELECT. All of that
//! favours PostgreSQL.

use std::net::TcpStream;
use std::path::{Path, PathBuf};

use idem_harness::nodes::reserve_port;
use idem_harness::process::postgres::{Postgres, USER};
use idem_harness::wait::wait_until;

use super::deployment::{Deployment, Exchange};
use super::postgres_wire::{connect, execute, reply};
use crate::markdown::megabytes;
use crate::operation::{Operation, Step};
use crate::plan::Plan;

/// The cache has the size of idemd's default `result-memory-bytes`. With the default of 1 GB of log, checkpoints would
/// follow each other closely, and each makes the server log whole pages of the index again.
const SETTINGS: [&str; 2] = ["shared_buffers=256MB", "max_wal_size=4GB"];
const SYNCHRONOUS: &str = "synchronous_standby_names=ANY 1 (*)";

const SCHEMA: &str = "
    CREATE TABLE operations (
        key text PRIMARY KEY, fingerprint text NOT NULL, owner text NOT NULL, deadline timestamptz NOT NULL, result bytea
    );
    CREATE INDEX ON operations (deadline)";

const STATEMENTS: [(&str, &str); 3] = [
    (
        "begin",
        "INSERT INTO operations VALUES ($1, $2, $3, now() + '1 day') ON CONFLICT DO NOTHING",
    ),
    (
        "complete",
        "UPDATE operations SET result = $4 WHERE key = $1 AND fingerprint = $2 AND owner = $3 AND result IS NULL",
    ),
    (
        "replay",
        "SELECT result FROM operations WHERE key = $1 AND fingerprint = $2 AND deadline > now()",
    ),
];

pub(super) struct Table {
    standbys: Vec<Postgres>,
    primary: Postgres,
    directory: PathBuf,
}

impl Table {
    pub(super) fn start(plan: &Plan, standbys: usize) -> Table {
        let mut settings = SETTINGS.to_vec();
        if standbys > 0 {
            settings.push(SYNCHRONOUS);
        }
        let dir = plan.directory("postgres");
        let directory = dir.data();
        let primary =
            Postgres::start_in(dir, reserve_port(), &settings).unwrap_or_else(|reason| panic!("{reason}"));
        let start_standby = |_| {
            let standby = primary.start_standby(plan.directory("standby"), reserve_port(), &SETTINGS);
            standby.unwrap_or_else(|reason| panic!("{reason}"))
        };
        let table = Table {
            standbys: (0..standbys).map(start_standby).collect(),
            primary,
            directory,
        };
        wait_until("the standbys are synchronous", || {
            table.are_standbys_synchronous()
        });
        let durability = table.row(&format!(
            "{SCHEMA}; SELECT current_setting('fsync'), current_setting('synchronous_commit')"
        ));
        assert_eq!(durability, "on|on", "PostgreSQL does not sync its commits");
        table
    }

    fn row(&self, sql: &str) -> String {
        self.primary.session().row(sql)
    }

    fn are_standbys_synchronous(&self) -> bool {
        let count = self.row(
            "SELECT count(*) FROM pg_stat_replication WHERE state = 'streaming' AND sync_state = 'quorum'",
        );
        count == self.standbys.len().to_string()
    }
}

impl Deployment for Table {
    fn connect(&self) -> TcpStream {
        connect(self.primary.address(), USER, &STATEMENTS)
    }

    fn exchange(&self, step: Step, operation: &Operation) -> Exchange {
        let Operation {
            key,
            fingerprint,
            owner,
            result,
        } = operation;
        match step {
            Step::Begin => Exchange {
                request: execute("begin", &[key, fingerprint, owner]),
                reply: reply(None, "INSERT 0 1"),
            },
            Step::Complete => Exchange {
                request: execute("complete", &[key, fingerprint, owner, result]),
                reply: reply(None, "UPDATE 1"),
            },
            Step::Replay => Exchange {
                request: execute("replay", &[key, fingerprint]),
                reply: reply(Some(&[result]), "SELECT 1"),
            },
        }
    }

    fn pid(&self) -> u32 {
        self.primary.pid()
    }

    fn directory(&self) -> &Path {
        &self.directory
    }

    /// A commit waits for a standby without a limit, so no reply can have come without one.
    fn check_replicas(&self) -> Option<String> {
        assert!(self.are_standbys_synchronous(), "PostgreSQL has lost a standby");
        None
    }

    fn describe(&self) -> String {
        let settings = self.row(
            "SELECT string_agg(format('`%s = %s`', name, current_setting(name)), ', ' ORDER BY name) FROM pg_settings
             WHERE source = 'command line' AND name NOT IN ('listen_addresses', 'port', 'unix_socket_directories')",
        );
        let table_bytes = self.row("SELECT pg_total_relation_size('operations')");
        format!(
            "Its settings are those of `initdb --locale=C`, and {settings}. The table and its indexes had {} MB.",
            megabytes(table_bytes.parse().expect("a size is a number"))
        )
    }
}
