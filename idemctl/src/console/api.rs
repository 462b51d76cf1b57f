//! The JSON endpoints of the page. All their text is escaped as for a terminal.

use std::cell::RefCell;
use std::time::Duration;

use idem_protocol::escape::unescape;
use serde_json::{Value, json};
use tokio::sync::Mutex;

use crate::deployment::Deployment;
use crate::description::describe;
use crate::exit::{Error, Result};
use crate::health::{Operations, Status};
use crate::operation::{Operation, State, db_flag};
use crate::output::{escaped, key_word};
use crate::primary::Primary;
use crate::scan::{Query, scan};
use crate::survey::{Info, Survey};

/// The page lists this many abandoned operations.
const LISTED_MAX: usize = 200;
/// The list shows this many bytes of a key.
const KEY_BYTES_MAX: usize = 4096;
/// The page asks again soon, so a request waits only briefly for a primary.
const PATIENCE: Duration = Duration::from_secs(3);

pub(super) struct Api {
    /// The deployment and its last survey.
    last: RefCell<(Deployment, Survey)>,
    /// Several open pages must not multiply the load of scans.
    scanning: Mutex<()>,
}

impl Api {
    /// Fails if no node answers, so that a wrong address or password shows in the terminal.
    pub(super) async fn new(mut deployment: Deployment) -> Result<Api> {
        let survey = deployment.reach().await?;
        deployment.is_quiet = true;
        deployment.timeout.get_or_insert(PATIENCE);
        Ok(Api {
            last: RefCell::new((deployment, survey)),
            scanning: Mutex::new(()),
        })
    }

    /// `None` for an unknown path.
    pub(super) async fn get(&self, path: &str, query: &str) -> Option<Result<Value>> {
        Some(match path {
            "api/status" => self.status().await,
            "api/abandoned" => self.abandoned().await,
            "api/key" => self.key(query).await,
            _ => return None,
        })
    }

    async fn status(&self) -> Result<Value> {
        let mut deployment = self.last.borrow().0.clone();
        let survey = deployment.survey().await?;
        let (status, others) = Status::gather(&survey, &deployment).await;
        let primaries = Vec::from_iter(
            [&survey]
                .into_iter()
                .chain(&others)
                .filter_map(|shard| Some(shard.primary()?.1)),
        );
        let value = json!({
            "status": status,
            "parts": status.operations.as_ref().map(Operations::parts),
            "remarks": status.remarks(),
            "counters": counters(&primaries),
        });
        self.last.replace((deployment, survey));
        Ok(value)
    }

    /// A connection to the last known primary, and the arguments for suggested commands.
    fn primary(&self) -> (Primary, String) {
        let (deployment, survey) = &*self.last.borrow();
        let address = survey.primary().map(|(node, _)| node.dialed.clone());
        (
            Primary::at(deployment.clone(), address),
            deployment.arguments(survey),
        )
    }

    async fn abandoned(&self) -> Result<Value> {
        let _scanning = self.scanning.lock().await;
        let query = Query {
            db: None,
            prefix: b"",
            only_abandoned: true,
            ages_ms: None,
            limit: LISTED_MAX,
        };
        let found = scan(&mut self.primary().0, &query).await?;
        let operations = found.operations.iter().map(|operation| {
            json!({
                "key": escaped(&operation.key[..operation.key.len().min(KEY_BYTES_MAX)]),
                "is_truncated": operation.key.len() > KEY_BYTES_MAX,
                "db": operation.db,
                "owner": escaped(&operation.record.owner),
                "hold_until_ms": operation.record.hold_until_ms,
                "deadline_ms": operation.record.deadline_ms,
                "created_ms": operation.record.created_ms,
                "kept": operation.is_kept(),
                "forgotten": operation.is_forgotten(),
            })
        });
        Ok(json!({ "total": found.total, "gap": found.gap, "operations": operations.collect::<Vec<_>>() }))
    }

    async fn key(&self, query: &str) -> Result<Value> {
        let parameter = |wanted| {
            form_urlencoded::parse(query.as_bytes())
                .find(|(name, _)| name == wanted)
                .map(|(_, value)| value)
        };
        let key =
            unescape(&parameter("key").unwrap_or_default()).map_err(Error::context("the key is invalid"))?;
        let db = parameter("db")
            .map_or(Ok(0), |db| db.parse())
            .map_err(|_| Error::new("the database must be 0 to 255"))?;
        let (mut primary, arguments) = self.primary();
        let description = describe(&mut primary, db, &key, None).await?;
        let abandoned = description
            .operation
            .as_ref()
            .filter(|operation| operation.state() == State::Abandoned);
        let commands = abandoned
            .map(|operation| commands(operation, &arguments))
            .unwrap_or_default();
        Ok(json!({ "state": description.state(), "rows": description.rows(), "commands": commands }))
    }
}

/// The totals of all primaries, from which the page computes its charts. `process` changes when they restart.
fn counters(primaries: &[&Info]) -> Option<Value> {
    let sum = |field: fn(&Info) -> Option<u64>| primaries.iter().map(|info| field(info)).sum::<Option<u64>>();
    Some(json!({
        "process": String::from_iter(primaries.iter().filter_map(|info| info.run_id.as_deref())),
        "now_ms": primaries.first()?.now_ms()?,
        "idem_acquired": sum(|info| info.idem_acquired)?,
        "idem_replayed": sum(|info| info.idem_replayed)?,
        "idem_pending": sum(|info| info.idem_pending)?,
        "idem_conflict": sum(|info| info.idem_conflict)?,
        "idem_abandoned": sum(|info| info.idem_abandoned)?,
        "wal_syncs": sum(|info| info.wal_syncs)?,
        "wal_sync_usec_total": sum(|info| info.wal_sync_usec_total)?,
    }))
}

/// Each way to resolve an abandoned operation, after its condition.
fn commands(operation: &Operation, arguments: &str) -> Vec<(&'static str, String)> {
    let resolve = format!(
        "idemctl resolve {arguments} {}{}",
        key_word(&operation.key),
        db_flag(operation.db)
    );
    let result = if operation.is_http() {
        "FILE --http-status STATUS --content-type TYPE"
    } else {
        "FILE"
    };
    let key_file = if operation.marks().ring.is_some() {
        " --encryption-key-file KEYS"
    } else {
        ""
    };
    let abort_condition = match operation.may_be_forgotten_again() {
        true => "If it did not, and the worker has stopped. The next retry may be abandoned once more",
        false => "If it did not, and the worker has stopped",
    };
    let mut commands = vec![
        (
            "If the work took effect",
            format!("{resolve} --completed {result}{key_file}"),
        ),
        (abort_condition, format!("{resolve} --abort")),
    ];
    if operation.runs_again_at_ms().is_some() {
        commands.push(("If you do not know yet", format!("{resolve} --postpone 1d")));
    }
    commands
}
