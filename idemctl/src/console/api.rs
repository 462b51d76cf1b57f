//! The JSON endpoints of the page. All their text is escaped as for a terminal.

use std::cell::RefCell;
use std::time::Duration;

use idem_client::internal::derive;
use idem_protocol::escape::unescape;
use idem_tool_client::deployment::Deployment;
use idem_tool_client::primary::Primary;
use idem_tool_client::survey::{Info, Survey};
use serde_json::{Value, json};
use tokio::sync::Mutex;

use super::filter::Filter;
use super::{listing, lookup, states};
use crate::description::describe;
use crate::exit::{Error, Result};
use crate::health::{Operations, Status};
use crate::operation::{Operation, derive_name};
use crate::output::escaped;
use crate::suggest::{Commands, Rights};

/// The page asks again soon, so a request waits only briefly for a primary.
const PATIENCE: Duration = Duration::from_secs(3);
const RESTRICTED: &str = "the console's user may read only some keys";
const ATTEMPT_DIGITS: usize = 8;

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
        // The page shows the reason for a wait.
        deployment.note = |_| {};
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
            "api/list" => self.list(query).await,
            "api/records" => lookup::records(&mut self.primary().0, &parameter(query, "search")).await,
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
            Commands::of(deployment, survey).arguments(Rights::Resolve),
        )
    }

    /// `gaps` has the reasons why the list can lack operations.
    async fn list(&self, query: &str) -> Result<Value> {
        let [search, prefix, worker, after] =
            ["search", "prefix", "worker", "after"].map(|name| parameter(query, name));
        let _scanning = self.scanning.lock().await;
        let mut primary = self.primary().0;
        let (mut page, gap) =
            listing::page(&mut primary, &Filter::new(&search, &prefix, &worker), &after).await?;
        // Unlike a restriction, a missing shard can return, and the page then asks again.
        page["lacks_shard"] = gap.is_some().into();
        let restriction = self.is_restricted().then_some(RESTRICTED);
        page["gaps"] = Value::from_iter(gap.as_deref().into_iter().chain(restriction));
        Ok(page)
    }

    /// IDEMSCAN silently omits the keys that the user may not read.
    fn is_restricted(&self) -> bool {
        let (_, survey) = &*self.last.borrow();
        survey
            .answering()
            .any(|(_, info)| info.login_has_all_keys == Some(false))
    }

    async fn key(&self, query: &str) -> Result<Value> {
        let key = unescape(&parameter(query, "key")).map_err(Error::context("the key is invalid"))?;
        let optional = |name| Some(parameter(query, name)).filter(|value| !value.is_empty());
        let db = optional("db")
            .map_or(Ok(0), |db| db.parse())
            .map_err(|_| Error::new("the database must be 0 to 255"))?;
        let name = optional("derive").map(|name| derive_name(&name)).transpose();
        let (mut primary, arguments) = self.primary();
        let mut description = describe(&mut primary, db, &key, None).await?;
        description.derive_name = name.map_err(Error::context("the name is invalid"))?;
        let operation = description.operation.as_ref();
        Ok(json!({
            "state": description.state(),
            "is_unknown": description.is_unknown(),
            "rows": states::rows(&description),
            "attempt": operation.filter(|operation| !operation.is_completed()).map(attempt),
            "owner": operation.map(|operation| escaped(&operation.record.owner)),
            "needs_name": operation.is_some_and(|operation| operation.is_http() && operation.derived_id(None).is_none()),
            "derived_id": description.derived_id(),
            "choices": description.choices(&arguments),
        }))
    }
}

/// Names an attempt in the page's address. The owner itself would let each reader of a link resolve the attempt.
fn attempt(operation: &Operation) -> String {
    let hash = derive("attempt", &operation.record.owner).expect("the name is valid");
    hash[..ATTEMPT_DIGITS].to_owned()
}

/// A missing parameter is empty.
fn parameter(query: &str, name: &str) -> String {
    let found = form_urlencoded::parse(query.as_bytes()).find(|(found, _)| found == name);
    found.map(|(_, value)| value.into_owned()).unwrap_or_default()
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
