//! The servers of a merge: sends each key to the primary of its slot, also after a failover or a move.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use idem_cli::info::Info;
use idem_client::redis::{self, FromRedisValue, Value};
use idem_protocol::slot::{SLOT_COUNT, slot};
use idem_protocol::{DeploymentId, UnixMs};
use idem_tool_client::deployment::{Deployment, POLL_INTERVAL};
use idem_tool_client::dialer::join;
use tokio::runtime::Runtime;

use super::connection::{Connection, Failure};
use super::offers::SystemTime;
use crate::terminal::exit::{Context, Error, Result};
use crate::terminal::output::note;

/// The default of `--timeout`. It is longer than idemctl's, because a merge can have run for hours when a failover comes.
const TIMEOUT_DEFAULT: Duration = Duration::from_secs(60);
/// A full server counts each refused command as an error, so these retries are rarer.
const RETRY_FULL_AFTER: Duration = Duration::from_secs(1);

pub(super) struct Target {
    runtime: &'static Runtime,
    deployment: Deployment,
    /// The primary of each slot. Empty if a search is due.
    owners: Vec<Option<String>>,
    connections: BTreeMap<String, Connection>,
}

/// The primaries of all slots, as they were at one moment.
pub(super) struct Primaries {
    pub(super) answering: BTreeMap<String, Info>,
    /// The others own no slot with an offer.
    pub(super) silent: BTreeSet<String>,
}

impl Target {
    /// Waits for a primary, but fails at once if all nodes refuse the connection.
    pub(super) fn find(mut deployment: Deployment) -> Result<Target> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        // Dropping a runtime would wait for a name lookup that hangs.
        let runtime = Box::leak(Box::new(runtime.context("starting the runtime")?));
        deployment.timeout.get_or_insert(TIMEOUT_DEFAULT);
        runtime
            .block_on(deployment.reach())
            .map_err(|error| error.and("Nothing was changed. Check --to"))?;
        let mut target = Target {
            runtime,
            deployment,
            owners: Vec::new(),
            connections: BTreeMap::new(),
        };
        target.retry(Target::search_if_due)?;
        Ok(target)
    }

    pub(super) fn deployment(&self) -> DeploymentId {
        self.deployment.identity.get().expect("a target has been found")
    }

    pub(super) fn system_time(&mut self) -> Result<SystemTime> {
        self.retry(|target| {
            if target.connections.is_empty() {
                target.search()?;
            }
            let connection = target
                .connections
                .values_mut()
                .next()
                .expect("a search leaves its connection");
            let (seconds, microseconds): (u64, u64) = connection.call(&redis::cmd("TIME"))?;
            let offset_ms = connection.clock_offset_ms;
            let server_ms = seconds.saturating_mul(1000).saturating_add(microseconds / 1000);
            Ok(SystemTime {
                time: UnixMs::new(server_ms.saturating_add_signed(offset_ms.saturating_neg())),
                offset_ms,
            })
        })
    }

    /// Waits for the primaries of these slots, and asks those of the other shards once.
    pub(super) fn survey(&mut self, slots: &BTreeSet<u16>) -> Result<Primaries> {
        let mut answering = BTreeMap::new();
        self.each_primary(slots, |primary| {
            answering.insert(primary.address().to_owned(), primary.info().clone());
            Ok(())
        })?;
        self.retry(Target::search_if_due)?;
        let mut silent = BTreeSet::new();
        for address in BTreeSet::from_iter(self.owners.iter().flatten().cloned()) {
            match self.connection(&address) {
                Ok(primary) => _ = answering.insert(address, primary.info().clone()),
                Err(_) => _ = silent.insert(address),
            }
        }
        Ok(Primaries { answering, silent })
    }

    /// Calls `visit` for the primary of each of these slots. After a failure, it begins again, so `visit` must be safe to repeat.
    pub(super) fn each_primary(
        &mut self,
        slots: &BTreeSet<u16>,
        mut visit: impl FnMut(&mut Connection) -> Result<(), Failure>,
    ) -> Result<()> {
        self.retry(|target| {
            // The operator may have looked at the preview for long, while slots have moved.
            target.forget();
            let mut primaries = BTreeSet::new();
            for slot in slots {
                primaries.insert(target.owner(*slot)?.clone());
            }
            primaries
                .iter()
                .try_for_each(|primary| visit(target.connection(primary)?))
        })
    }

    /// The primary of `slot`, as far as this tool knows.
    fn owner(&mut self, slot: u16) -> Result<&String, Failure> {
        self.search_if_due()?;
        self.owners[usize::from(slot)]
            .as_ref()
            .ok_or_else(|| Failure::Unavailable(format!("no shard serves the slot {slot}")))
    }

    /// Divides `items` by the primary and the database of their keys. `place` returns an item's database and key.
    pub(super) fn group<T>(
        &mut self,
        items: impl Iterator<Item = T>,
        place: impl Fn(&T) -> (u8, &[u8]),
    ) -> Result<BTreeMap<(String, u8), Vec<T>>, Failure> {
        let mut groups: BTreeMap<_, Vec<T>> = BTreeMap::new();
        for item in items {
            let (db, key) = place(&item);
            let group = (self.owner(slot(key))?.clone(), db);
            groups.entry(group).or_default().push(item);
        }
        Ok(groups)
    }

    /// Sends each of `commands` with the key of each item. Returns what `judge` makes of an item's replies, in no particular order.
    ///
    /// `judge` gets an error reply only if it concerns the key's value: WRONGTYPE or IOERR.
    pub(super) fn read_each<T, R>(
        &mut self,
        items: &[T],
        place: impl Fn(&T) -> (u8, &[u8]),
        commands: &[&str],
        judge: impl Fn(&T, &[Value], &Connection) -> R,
    ) -> Result<Vec<R>> {
        self.retry(|target| {
            let mut judged = Vec::new();
            for ((primary, db), items) in target.group(items.iter(), |item| place(item))? {
                let connection = target.connection(&primary)?;
                let reads = items.iter().flat_map(|item| {
                    let key = place(item).1;
                    commands.iter().map(move |name| redis::cmd(name).arg(key).take())
                });
                let replies = connection.exchange(db, reads)?;
                for reply in &replies {
                    if let Value::ServerError(error) = reply
                        && !matches!(error.code(), "WRONGTYPE" | "IOERR")
                    {
                        return Err(Failure::at(&primary, &error.clone().into()));
                    }
                }
                let answered = items.into_iter().zip(replies.chunks(commands.len()));
                judged.extend(answered.map(|(item, replies)| judge(item, replies, connection)));
            }
            Ok(judged)
        })
    }

    pub(super) fn connection(&mut self, address: &str) -> Result<&mut Connection, Failure> {
        if !self.connections.contains_key(address) {
            let connection = Connection::open(self.runtime, &self.deployment, address)?;
            self.connections.insert(address.to_owned(), connection);
        }
        Ok(self
            .connections
            .get_mut(address)
            .expect("the connection was just opened"))
    }

    /// Runs `attempt` until it succeeds. A full server can last as long as its operator needs.
    pub(super) fn retry<T>(
        &mut self,
        mut attempt: impl FnMut(&mut Target) -> Result<T, Failure>,
    ) -> Result<T> {
        let mut wait = None;
        let mut noted = BTreeSet::new();
        loop {
            match attempt(self) {
                Ok(value) => return Ok(value),
                Err(Failure::Rejected(text)) => return Err(Error::failed(text)),
                Err(Failure::Full(text)) => {
                    wait = None;
                    if noted.insert(text.clone()) {
                        note!("waiting for space or memory on {text}");
                    }
                    std::thread::sleep(RETRY_FULL_AFTER);
                }
                Err(Failure::Unavailable(text)) => {
                    // Some callers continue after the error, and must not reuse a failed connection.
                    self.forget();
                    wait.get_or_insert_with(|| self.deployment.wait(self.deployment.timeout))
                        .tolerate(idem_tool_client::Error::new(text))?;
                    std::thread::sleep(POLL_INTERVAL);
                }
            }
        }
    }

    fn forget(&mut self) {
        self.owners.clear();
        self.connections.clear();
    }

    fn search_if_due(&mut self) -> Result<(), Failure> {
        if self.owners.is_empty() {
            self.search()?;
        }
        Ok(())
    }

    /// Finds the primary, or a node that knows the primaries of the shards.
    fn search(&mut self) -> Result<(), Failure> {
        let survey = self.runtime.block_on(self.deployment.survey()).map_err(|no| {
            let is_permanent = no.is_permanent();
            let text = idem_tool_client::Error::from(no).to_string();
            match is_permanent {
                true => Failure::Rejected(text),
                false => Failure::Unavailable(text),
            }
        })?;
        let address = match survey.shard_node() {
            Some(address) => address,
            None => {
                let primary = survey.require_primary();
                &primary
                    .map_err(|error| Failure::Unavailable(error.to_string()))?
                    .0
                    .dialed
            }
        };
        let info = self.connection(address)?.info();
        if info.deployment_id.is_none() {
            return Err(Failure::Unavailable(format!(
                "{address} is loading, or has not joined its deployment"
            )));
        }
        self.owners = match info.cluster_enabled {
            Some(true) => self.read_owners(address)?,
            _ => vec![Some(address.to_owned()); usize::from(SLOT_COUNT)],
        };
        Ok(())
    }

    /// Asks a node of a shard for the primary of each slot.
    fn read_owners(&mut self, address: &str) -> Result<Vec<Option<String>>, Failure> {
        let ranges: Vec<Value> = self
            .connection(address)?
            .call(redis::cmd("CLUSTER").arg("SLOTS"))?;
        let unexpected =
            || Failure::Rejected(format!("{address} has sent an unexpected reply to CLUSTER SLOTS"));
        let mut owners = vec![None; usize::from(SLOT_COUNT)];
        let mut seeds = self.deployment.seeds().to_vec();
        for range in &ranges {
            let (first, last, nodes) = parse_range(range).ok_or_else(unexpected)?;
            let slots = owners.get_mut(first..=last).ok_or_else(unexpected)?;
            slots.fill(nodes.first().cloned());
            for node in nodes {
                if !seeds.contains(&node) {
                    seeds.push(node);
                }
            }
        }
        // The shard of `--to` may leave the deployment during the merge.
        self.deployment = self.deployment.of_shard(seeds);
        Ok(owners)
    }
}

/// A range has its first and last slot, and then its nodes, with the primary first.
fn parse_range(range: &Value) -> Option<(usize, usize, Vec<String>)> {
    fn parse<T: FromRedisValue>(value: &Value) -> Option<T> {
        T::from_redis_value_ref(value).ok()
    }
    let address = |node: &Value| match node.as_sequence()? {
        [host, port, ..] => Some(join(&parse::<String>(host)?, parse(port)?)),
        _ => None,
    };
    let [first, last, nodes @ ..] = range.as_sequence()? else {
        return None;
    };
    Some((
        parse(first)?,
        parse(last)?,
        nodes.iter().map(address).collect::<Option<_>>()?,
    ))
}
