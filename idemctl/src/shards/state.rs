//! One node's reply to `SHARDS STATE`, and the search for a shard's primary.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use idem_client::internal::Search;
use idem_client::redis::{self, ErrorKind, FromRedisValue, RedisResult, Value};
use idem_protocol::shard::{Layout, Move, Ownership, ShardEntry, ShardId, SlotSet};
use idem_tool_client::deployment::Deployment;
use idem_tool_client::dialer::{CONNECT_TIMEOUT, describe, is_denied, is_refused, join};
use idem_tool_client::identity::is_foreign;
use idem_tool_client::survey::UnreachablePrimary;

use crate::exit::Error;
use crate::output::escaped;

#[derive(Clone, Debug, Default)]
pub(crate) struct ShardState {
    /// The address that has answered.
    pub(crate) dialed: String,
    pub(crate) shard: ShardId,
    /// The node is the primary, and accepts commands.
    pub(crate) is_serving: bool,
    pub(crate) is_committed: bool,
    /// The shard's data nodes. `None` while its cluster forms.
    pub(crate) entry: Option<ShardEntry>,
    pub(crate) record: Option<Ownership>,
    pub(crate) keys: u64,
    pub(crate) foreign_keys: u64,
    /// The part of the keyspace that a copy or a cleanup has passed, from 0 to 2^32.
    pub(crate) progress: u64,
    /// The reason why the node's last transfer has failed.
    pub(crate) failure: Option<String>,
    /// The shard that other shards expect at this address.
    pub(crate) expected_shard: Option<ShardId>,
    /// The shards whose primary the node does not see serving, with the reasons.
    pub(crate) unreachable: BTreeMap<String, String>,
}

impl ShardState {
    pub(crate) fn addresses(&self) -> Vec<String> {
        let announced = self.entry.iter().flat_map(addresses);
        [self.dialed.clone()].into_iter().chain(announced).collect()
    }

    /// The entry of a primary's shard.
    pub(crate) fn own_entry(&self) -> ShardEntry {
        self.entry.clone().expect("a primary knows its nodes")
    }

    pub(crate) fn restored_from(&self) -> Option<ShardId> {
        self.record.as_ref()?.restored_from
    }

    pub(crate) fn open_move(&self) -> Option<&Move> {
        self.record.as_ref()?.open.as_ref()
    }

    pub(crate) fn owned(&self) -> SlotSet {
        self.record
            .as_ref()
            .map(|record| record.owned.clone())
            .unwrap_or_default()
    }
}

/// The client addresses of a shard's data nodes.
pub(crate) fn addresses(entry: &ShardEntry) -> Vec<String> {
    entry
        .nodes
        .iter()
        .map(|node| join(&node.host, node.port))
        .collect()
}

pub(crate) async fn ask(deployment: &Deployment, address: &str) -> RedisResult<ShardState> {
    let mut command = redis::cmd("SHARDS");
    command.arg("STATE");
    let (_, fields): (_, BTreeMap<String, Value>) =
        deployment.dialer.open(address, CONNECT_TIMEOUT, &command).await?;
    fn field<T: FromRedisValue>(fields: &BTreeMap<String, Value>, name: &str) -> RedisResult<T> {
        Ok(T::from_redis_value_ref(fields.get(name).unwrap_or(&Value::Nil))?)
    }
    let invalid = (
        ErrorKind::UnexpectedReturnType,
        "the server has a newer format; upgrade idemctl",
    );
    let bytes = |name| field::<Option<Vec<u8>>>(&fields, name);
    let alone = bytes("alone")?
        .map(|bytes| Layout::decode(&bytes))
        .transpose()
        .map_err(|_| invalid)?;
    let unreachable: BTreeMap<String, String> = field(&fields, "unreachable")?;
    let record = bytes("record")?
        .map(|bytes| Ownership::decode(&bytes))
        .transpose()
        .map_err(|_| invalid)?;
    deployment
        .identity
        .admit(record.as_ref().map(|record| record.layout.deployment))?;
    Ok(ShardState {
        dialed: address.to_owned(),
        shard: field::<String>(&fields, "shard")?.parse().map_err(|_| invalid)?,
        is_serving: field(&fields, "serving")?,
        is_committed: field(&fields, "committed")?,
        entry: alone.and_then(|layout| layout.shards.into_values().next()),
        record,
        keys: field(&fields, "keys")?,
        foreign_keys: field(&fields, "foreign_keys")?,
        progress: field(&fields, "progress")?,
        expected_shard: field::<Option<String>>(&fields, "expected_shard")?.and_then(|id| id.parse().ok()),
        failure: bytes("failure")?.map(escaped),
        unreachable: unreachable
            .iter()
            .map(|(shard, reason)| (escaped(shard), escaped(reason)))
            .collect(),
    })
}

/// No node has answered as the primary.
#[derive(Clone, Debug, Default)]
pub(crate) struct NoPrimary {
    /// A node has failed TLS or the login, is not a shard, or is a seed of another deployment.
    pub(crate) is_permanent: bool,
    reasons: BTreeSet<String>,
    /// The shard has a primary all the same.
    pub(crate) unreachable: Option<UnreachablePrimary>,
}

impl fmt::Display for NoPrimary {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(primary) = &self.unreachable {
            return write!(out, "{primary}. {}", primary.advice().trim_end_matches('.'));
        }
        out.write_str(&Vec::from_iter(self.reasons.iter().map(String::as_str)).join("; "))
    }
}

impl From<NoPrimary> for Error {
    fn from(no: NoPrimary) -> Error {
        match &no.unreachable {
            Some(_) => Error::new(no.to_string()),
            None => Error::new(format!("found no primary: {no}")),
        }
    }
}

/// Asks `addresses` and the nodes that they name. With `id`, only that shard counts.
pub(crate) async fn find_primary(
    deployment: &Deployment,
    addresses: &[String],
    id: Option<ShardId>,
) -> Result<ShardState, NoPrimary> {
    let question = |address: String| async move { ask(deployment, &address).await };
    let mut search = Search::new(addresses.to_vec(), question);
    let mut no = NoPrimary::default();
    let mut followers = Vec::new();
    while let Some((address, answer)) = search.fastest().await {
        let reason = match answer {
            Ok(state) if id.is_some_and(|id| id != state.shard) => {
                format!("it belongs to the shard {}", state.shard)
            }
            Ok(state) if state.is_serving && state.entry.is_some() => return Ok(state),
            Ok(state) => {
                search.add(state.addresses());
                followers.push(address.clone());
                "it does not serve as the primary".to_owned()
            }
            Err(error) if is_refused(&error) => {
                no.is_permanent = true;
                "it is not a shard; start it with --shard yes".to_owned()
            }
            Err(error) => {
                no.is_permanent |= is_denied(&error) || (is_foreign(&error) && id.is_none());
                describe(&error)
            }
        };
        no.reasons.insert(format!("{address}: {reason}"));
    }
    // Only INFO shows whether a node hears its primary.
    if !followers.is_empty() && followers.len() < no.reasons.len() {
        let survey = deployment.of_shard(followers).survey().await;
        no.unreachable = survey.ok().and_then(|survey| survey.unreachable_primary());
    }
    Err(no)
}
