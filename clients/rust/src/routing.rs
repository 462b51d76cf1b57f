//! The map from slots to the primaries of shards.
//!
//! A wrong map costs only a redirect, because a node runs no command for a slot that it does not own. A map
//! of another deployment would hide the right nodes, so each read checks the deployment.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::select_ok;
use idem_protocol::slot::SLOT_COUNT;
use redis::{Client, ConnectionAddr, RedisResult, Value};
use tokio::time::{Instant, sleep};

use crate::connect::address;
use crate::discovery::{dial_briefly, with_address};
use crate::error::{Error, ErrorKind};
use crate::identity::Identity;

/// The delay before the next node is asked too. A silent node therefore costs only this long.
const HEDGE_DELAY: Duration = Duration::from_millis(50);
/// The shortest time between two reads of the map.
const REFRESH_INTERVAL: Duration = Duration::from_millis(50);

/// A host and a port.
pub(crate) type Node = Arc<(String, u16)>;

#[derive(Default)]
struct Map {
    /// The primary of each slot, or nothing before the first read.
    primaries: Vec<Node>,
    /// The primaries and their replicas.
    nodes: Vec<Node>,
    /// The nodes that have failed or redirected since the last read. Only their slots wait for the next one.
    suspects: BTreeSet<Node>,
    read_at: Option<Instant>,
    reads: usize,
    /// The last read has failed at every node, with errors that a failover cannot end.
    is_refused: bool,
}

pub(crate) struct Routing {
    /// At least one. The first has the credentials and the TLS settings for all nodes.
    pub(crate) seeds: Vec<Client>,
    map: Mutex<Map>,
}

impl Routing {
    pub(crate) fn new(seeds: Vec<Client>) -> Routing {
        Routing {
            seeds,
            map: Mutex::default(),
        }
    }

    fn map(&self) -> MutexGuard<'_, Map> {
        self.map.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn client(&self, node: &Node) -> RedisResult<Client> {
        with_address(&self.seeds[0], node.0.clone(), node.1)
    }

    /// The next command for one of the node's slots reads the map again.
    pub(crate) fn suspect(&self, node: &Node) {
        self.map().suspects.insert(Arc::clone(node));
    }

    /// The next command for `slot` reads the map again.
    pub(crate) fn suspect_slot(&self, slot: u16) {
        let mut map = self.map();
        let primary = map.primaries.get(usize::from(slot)).cloned();
        map.suspects.extend(primary);
    }

    /// The lowest slot of the next shard, in the order of the shards' lowest slots. A shard can own many ranges.
    pub(crate) fn next_shard(&self, slot: u16) -> Option<u16> {
        let map = self.map();
        let (earlier, later) = map.primaries.split_at_checked(usize::from(slot) + 1)?;
        let visited = BTreeSet::from_iter(earlier.chunk_by(Arc::ptr_eq).map(|range| &range[0]));
        let mut slots = (slot + 1..).zip(later);
        slots
            .find(|(_, node)| !visited.contains(node))
            .map(|(slot, _)| slot)
    }

    /// Whether the newest map lists the node.
    pub(crate) fn has(&self, node: &Node) -> bool {
        self.map().nodes.contains(node)
    }

    /// Keeps the refusal of a node only if all nodes refuse.
    pub(crate) fn judge(&self, error: Error) -> Error {
        if self.map().is_refused {
            error
        } else {
            error.at_one_node()
        }
    }

    /// The primary of `slot`.
    ///
    /// # Errors
    /// No node has ever sent a map. Nothing was sent.
    pub(crate) async fn primary(&self, slot: u16, identity: &Identity) -> Result<Node, Error> {
        let (known, candidates) = {
            let mut map = self.map();
            let known = map.primaries.get(usize::from(slot)).cloned();
            let is_recent = map.read_at.is_some_and(|at| at.elapsed() < REFRESH_INTERVAL);
            if let Some(node) = known
                .as_ref()
                .filter(|node| is_recent || !map.suspects.contains(*node))
            {
                return Ok(Arc::clone(node));
            }
            (map.read_at, map.reads) = (Some(Instant::now()), map.reads.wrapping_add(1));
            (known, self.candidates(&map))
        };
        let may_recover = &AtomicBool::new(false);
        let reads = (0..).zip(candidates).map(|(index, client)| {
            async move {
                sleep(HEDGE_DELAY * index).await;
                read(&client, identity)
                    .await
                    .map_err(|error| error.while_connecting(address(&client)))
                    .inspect_err(|error| {
                        may_recover.fetch_or(error.may_end_with_failover(), Ordering::Relaxed);
                    })
            }
            .boxed()
        });
        let found = select_ok(reads).await;
        self.map().is_refused = found.is_err() && !may_recover.load(Ordering::Relaxed);
        match found {
            Ok(((primaries, nodes), _)) => {
                let (mut map, primary) = (self.map(), Arc::clone(&primaries[usize::from(slot)]));
                (map.primaries, map.nodes, map.suspects) = (primaries, nodes, BTreeSet::new());
                Ok(primary)
            }
            Err(error) => known.ok_or_else(|| self.judge(error)),
        }
    }

    /// The nodes to ask. A node that is cut off keeps its old map, so each read begins with another node.
    fn candidates(&self, map: &Map) -> Vec<Client> {
        let is_listed = |seed: &&Client| {
            matches!(address(seed), ConnectionAddr::Tcp(host, port) | ConnectionAddr::TcpTls { host, port, .. }
                if map.nodes.iter().any(|node| (&node.0, node.1) == (host, *port)))
        };
        let listed = map.nodes.iter().filter_map(|node| self.client(node).ok());
        let mut clients =
            Vec::from_iter(listed.chain(self.seeds.iter().filter(|seed| !is_listed(seed)).cloned()));
        let first = map.reads % clients.len();
        clients.rotate_left(first);
        clients
    }
}

/// The node in the detail of a `MOVED` reply: `SLOT HOST:PORT`.
pub fn redirect(detail: &str) -> Option<Node> {
    let (host, port) = detail.split_once(' ')?.1.rsplit_once(':')?;
    Some(Arc::new((host.to_owned(), port.parse().ok()?)))
}

/// The primary of each slot and all nodes, according to one node.
async fn read(client: &Client, identity: &Identity) -> Result<(Vec<Node>, Vec<Node>), Error> {
    let mut connection = dial_briefly(client).await?;
    let ranges: Vec<Value> = match redis::cmd("CLUSTER")
        .arg("SLOTS")
        .query_async(&mut connection)
        .await
    {
        // Independent servers would each admit the same operation.
        Err(error) if error.code() == Some("ERR") => {
            return Err(Error::invalid("a listed server runs without the option shard"));
        }
        ranges => ranges?,
    };
    let no_map = "the node knows no slots; the shards need idemctl shards create";
    let map = parse(&ranges).ok_or(Error::new(ErrorKind::Connection, no_map, false))?;
    identity.check(&mut connection).await?;
    Ok(map)
}

fn parse(ranges: &[Value]) -> Option<(Vec<Node>, Vec<Node>)> {
    let (mut primaries, mut nodes) = (Vec::new(), BTreeSet::new());
    for range in ranges {
        let [Value::Int(first), Value::Int(last), members @ ..] = range.as_sequence()? else {
            return None;
        };
        let members = members.iter().map(|member| match member.as_sequence()? {
            [Value::BulkString(host), Value::Int(port), ..] => Some(Arc::new((
                String::from_utf8(host.clone()).ok()?,
                u16::try_from(*port).ok()?,
            ))),
            _ => None,
        });
        let members: Vec<Node> = members.collect::<Option<_>>()?;
        let end = u16::try_from(*last)
            .ok()
            .filter(|last| *last < SLOT_COUNT && i64::from(*last) >= *first)?;
        (usize::try_from(*first) == Ok(primaries.len())).then_some(())?;
        primaries.resize(usize::from(end) + 1, Arc::clone(members.first()?));
        nodes.extend(members);
    }
    (primaries.len() == usize::from(SLOT_COUNT)).then(|| (primaries, nodes.into_iter().collect()))
}

#[cfg(test)]
mod tests {
    use std::iter::{repeat_n, successors};
    use std::sync::Arc;

    use super::Routing;

    #[test]
    fn a_scan_visits_a_shard_with_several_ranges_once() {
        let routing = Routing::new(Vec::new());
        let ranges = [("a", 10), ("b", 10), ("a", 1), ("b", 5), ("c", 1), ("a", 16_357)];
        let primaries = ranges.map(|(host, slots)| repeat_n(Arc::new((host.to_owned(), 6379)), slots));
        routing.map().primaries = primaries.into_iter().flatten().collect();
        let visited = successors(Some(0), |slot| routing.next_shard(*slot));
        assert_eq!(Vec::from_iter(visited), [0, 10, 26]);
    }
}
