//! Collects pending operations with IDEMSCAN.
//!
//! An operator takes an empty list to mean that no operation waits, and an overlooked one can run again at its deadline. A
//! scan must therefore be complete, or say that it is not. Three events can hide an operation:
//!
//! * **A failover.** Another process lists the records in another order, so a new connection begins the shard's scan again.
//! * **A move.** A slot can move from a shard that the scan has not reached to one that it has passed. idemctl thus reads the
//!   layout before and after the scan. It scans again, for up to `--timeout`, unless each slot had an owner both times and none has moved.
//! * **A shard that is down.** The deadlines of the other shards keep running, so idemctl waits only briefly, and scans those.
//!
//! [`Found::gap`] names what is still missing. A command first handles the operations that were found, and then fails with
//! [`Found::check_gap`].

use std::ops::RangeInclusive;
use std::time::Duration;

use idem_client::redis::{self, RedisResult, Value};
use idem_protocol::shard::SlotSet;
use idem_tool_client::primary::{Primary, Session};
use idem_tool_client::survey::Info;

use crate::exit::{Error, Result};
use crate::operation::{Operation, field};
use crate::shards::{POLL_INTERVAL, Roster};

/// The entries per step. Other clients wait for one step at a time, and each step costs a round trip.
const STEP_ENTRIES: u32 = 2500;
/// Escaping can double a prefix, and the server accepts patterns of 1024 bytes.
const PATTERN_PREFIX_BYTES_MAX: usize = 500;
/// A scan waits this long for a shard without a primary. A failover takes less.
const SHARD_PATIENCE: Duration = Duration::from_secs(4);

#[derive(Debug)]
pub(crate) struct Query<'a> {
    /// `None` for all databases.
    pub(crate) db: Option<u8>,
    pub(crate) prefix: &'a [u8],
    pub(crate) only_abandoned: bool,
    /// Only operations with this name, which is empty for those without one. idemctl compares it, to count the others.
    pub(crate) name: Option<&'a [u8]>,
    /// Only operations with a known age in this range.
    pub(crate) ages_ms: Option<RangeInclusive<u64>>,
    /// Keeps this many operations, to bound the memory.
    pub(crate) limit: usize,
}

/// Keeps what its caller needs of a scan. Each attempt at a shard begins with a copy of the empty collector.
pub(crate) trait Collector: Clone {
    fn add(&mut self, operation: Operation, query: &Query<'_>);
    /// Adds what another shard's scan has collected.
    fn merge(&mut self, shard: Self, query: &Query<'_>);
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Found {
    /// The most urgent operations, in the order of their [`Rank`](crate::operation::Rank).
    pub(crate) operations: Vec<Operation>,
    /// All matches, including those beyond the limit.
    pub(crate) total: u64,
    /// The operations that [`Query::name`] has excluded.
    pub(crate) other_names: u64,
    /// The operations that [`Query::ages_ms`] has excluded because their age is unknown.
    pub(crate) without_age: u64,
    /// The operations that it has excluded because of their age.
    pub(crate) outside_ages: u64,
    /// The reason why the scan lacks a shard.
    pub(crate) gap: Option<String>,
}

impl Found {
    pub(crate) fn is_complete(&self) -> bool {
        self.operations.len() as u64 == self.total
    }

    /// Fails if the scan lacks a shard. A command calls this after it has handled the other shards.
    pub(crate) fn check_gap(&self) -> Result<()> {
        self.gap.as_ref().map_or(Ok(()), |gap| {
            Err(Error::unresolved(format!("the result is incomplete: {gap}")))
        })
    }

    /// Removes the operations that are not wanted, and returns their number.
    pub(crate) fn retain(&mut self, is_wanted: impl FnMut(&Operation) -> bool) -> u64 {
        let count = self.operations.len();
        self.operations.retain(is_wanted);
        let removed = (count - self.operations.len()) as u64;
        self.total -= removed;
        removed
    }

    fn retain_most_urgent(&mut self, limit: usize) {
        self.operations.sort_unstable_by(|a, b| a.rank().cmp(&b.rank()));
        self.operations.truncate(limit);
    }
}

impl Collector for Found {
    fn add(&mut self, operation: Operation, query: &Query<'_>) {
        match (&query.ages_ms, operation.age_ms()) {
            _ if query.name.is_some_and(|name| name != operation.label.name) => self.other_names += 1,
            (Some(_), None) => self.without_age += 1,
            (Some(ages_ms), Some(age_ms)) if !ages_ms.contains(&age_ms) => self.outside_ages += 1,
            _ => {
                self.operations.push(operation);
                self.total += 1;
            }
        }
        if self.operations.len() > query.limit.saturating_mul(2) {
            self.retain_most_urgent(query.limit);
        }
    }

    fn merge(&mut self, shard: Found, query: &Query<'_>) {
        self.operations.extend(shard.operations);
        self.total += shard.total;
        self.other_names += shard.other_names;
        self.without_age += shard.without_age;
        self.outside_ages += shard.outside_ages;
        self.retain_most_urgent(query.limit);
    }
}

pub(crate) async fn scan(primary: &mut Primary, query: &Query<'_>) -> Result<Found> {
    let (mut found, gap) = collect(primary, query, &Found::default()).await?;
    found.retain_most_urgent(query.limit);
    Ok(Found { gap, ..found })
}

/// Also returns the reason why the scan lacks a shard.
pub(crate) async fn collect<C: Collector>(
    primary: &mut Primary,
    query: &Query<'_>,
    empty: &C,
) -> Result<(C, Option<String>)> {
    let scan_shard = async |primary: &mut Primary| {
        primary
            .retry(async |session| scan_once(session, query, empty.clone()).await)
            .await
    };
    if !primary.is_shard().await? {
        return Ok((scan_shard(primary).await?, None));
    }
    let mut roster = Roster::find(&primary.deployment).await?;
    let mut deployment = primary.deployment.clone();
    deployment.timeout = Some(deployment.patience().min(SHARD_PATIENCE));
    let mut wait = deployment.wait(Some(primary.deployment.patience()));
    loop {
        let without_slots = roster.without_slots();
        let mut gap = roster
            .wait_for_answers(&deployment, &without_slots)
            .await
            .err()
            .map(|error| error.to_string());
        let mut all = empty.clone();
        let before = roster.clone();
        for shard in before.answering() {
            let mut primary = Primary::at(deployment.of_shard(shard.addresses()), Some(shard.dialed.clone()));
            match scan_shard(&mut primary).await {
                Ok(found) => all.merge(found, query),
                Err(error) => gap = Some(error.to_string()),
            }
        }
        if gap.is_some() {
            return Ok((all, gap));
        }
        roster.refresh(&deployment).await;
        let owned = |roster: &Roster| {
            roster
                .answering()
                .fold(SlotSet::default(), |all, state| all.with(&state.owned()))
        };
        let moved = roster.layout.slots.newer_than(&before.layout.slots);
        let doubtful = owned(&before).within(&owned(&roster)).complement().with(&moved);
        let moving = format!("the slots {doubtful} are moving, or have no owner; see `idemctl status`");
        if doubtful.is_empty() || wait.is_over() {
            return Ok((all, (!doubtful.is_empty()).then_some(moving)));
        }
        wait.report([(String::new(), moving)]);
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// The databases that have keys.
pub(crate) async fn databases(session: &mut Session) -> RedisResult<Vec<u8>> {
    let text: String = session.query(0, redis::cmd("INFO").arg("keyspace")).await?;
    Ok(Info::parse(&text).databases().collect())
}

async fn scan_once<C: Collector>(session: &mut Session, query: &Query<'_>, mut found: C) -> RedisResult<C> {
    let databases = match query.db {
        Some(db) => vec![db],
        None => databases(session).await?,
    };
    for db in databases {
        let mut cursor = 0;
        loop {
            let mut command = redis::cmd("IDEMSCAN");
            command
                .arg(cursor)
                .arg(("COUNT", STEP_ENTRIES, "MATCH", &pattern(query.prefix)[..]));
            command.arg(query.only_abandoned.then_some("ABANDONED"));
            let (next, entries): (u64, Vec<Value>) = session.query(db, &command).await?;
            for entry in entries {
                let key: Vec<u8> = field(&entry, "key")?;
                if key.starts_with(query.prefix) {
                    found.add(Operation::parse(&session.source, db, key, entry)?, query);
                }
            }
            cursor = next;
            if cursor == 0 {
                break;
            }
        }
    }
    Ok(found)
}

/// A pattern for the keys that begin with the first bytes of `prefix`.
fn pattern(prefix: &[u8]) -> Vec<u8> {
    let escaped = prefix
        .iter()
        .take(PATTERN_PREFIX_BYTES_MAX)
        .flat_map(|byte| [b'\\', *byte]);
    escaped.chain(*b"*").collect()
}
