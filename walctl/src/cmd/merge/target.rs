//! The servers of a merge: finds the primary of each slot, and finds it again after a failover or a move.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use idem_cli::ConnectArgs;
use idem_cli::info::Info;
use idem_protocol::resp::value::Value;
use idem_protocol::slot::{SLOT_COUNT, slot};
use idem_protocol::{Address, DeploymentId, UnixMs};
use idem_transport::Dialer;

use super::connection::{Connection, Failure, put_command};
use super::offers::SystemTime;
use crate::cmd::login;
use crate::terminal::exit::{Error, Result};
use crate::terminal::output::note;

/// A failover takes seconds. After this time without a primary, an operator must look.
const UNAVAILABLE_FOR_MAX: Duration = Duration::from_secs(60);
const RETRY_AFTER: Duration = Duration::from_millis(100);
/// A full server counts each refused command as an error, so these retries are rarer.
const RETRY_FULL_AFTER: Duration = Duration::from_secs(1);

pub(super) struct Target {
    dialer: Dialer,
    /// The given addresses, and those that nodes have named. The next search begins with the first one.
    known: Vec<Address>,
    /// An address can lead to another deployment after a failover, so all connections must have the first one's id.
    deployment: Option<DeploymentId>,
    /// The primary of each slot. Empty if a search is due.
    owners: Vec<Option<Address>>,
    connections: BTreeMap<Address, Connection>,
    unavailable_since: Option<Instant>,
    /// The reasons for waiting that were printed since the last progress.
    noted: BTreeSet<String>,
}

/// The primaries of all slots, as they were at one moment.
pub(super) struct Primaries {
    pub(super) answering: BTreeMap<Address, Info>,
    /// The others own no slot with an offer.
    pub(super) silent: BTreeSet<Address>,
}

impl Target {
    /// Waits for a primary, but fails at once if no node accepts a connection.
    pub(super) fn find(addresses: &[Address], login: &ConnectArgs) -> Result<Target> {
        let mut target = Target {
            dialer: login::dialer(login)?,
            known: addresses.to_vec(),
            deployment: None,
            owners: Vec::new(),
            connections: BTreeMap::new(),
            unavailable_since: None,
            noted: BTreeSet::new(),
        };
        if let Err(Failure::Down(text)) = target.search() {
            return Err(Error::failed(format!("{text}; nothing was changed. Check --to")));
        }
        target.retry(Target::search_if_due)?;
        Ok(target)
    }

    pub(super) fn deployment(&self) -> DeploymentId {
        self.deployment.expect("a target has been found")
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
            let reply = connection.call(&["TIME"])?;
            let [seconds, microseconds] =
                [0, 1].map(|index| reply.as_items().and_then(|items| number(items.get(index)?)));
            let (seconds, microseconds) = seconds
                .zip(microseconds)
                .ok_or_else(|| unexpected(connection, "TIME"))?;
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
            answering.insert(primary.address.clone(), primary.info.clone());
            Ok(())
        })?;
        self.retry(Target::search_if_due)?;
        let mut silent = BTreeSet::new();
        for address in BTreeSet::from_iter(self.owners.iter().flatten().cloned()) {
            match self.connection(&address) {
                Ok(primary) => _ = answering.insert(address, primary.info.clone()),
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
    fn owner(&mut self, slot: u16) -> Result<&Address, Failure> {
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
    ) -> Result<BTreeMap<(Address, u8), Vec<T>>, Failure> {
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
                connection.select(db)?;
                let mut request = Vec::new();
                for item in &items {
                    for name in commands {
                        put_command(&mut request, [name.as_bytes(), place(item).1].into_iter());
                    }
                }
                let replies = connection.exchange(&request, commands.len() * items.len())?;
                for reply in &replies {
                    if let Value::Error(error) = reply
                        && !error.starts_with("WRONGTYPE")
                        && !error.starts_with("IOERR")
                    {
                        return Err(Failure::of_reply(&primary, error));
                    }
                }
                let answered = items.into_iter().zip(replies.chunks(commands.len()));
                judged.extend(answered.map(|(item, replies)| judge(item, replies, connection)));
            }
            Ok(judged)
        })
    }

    pub(super) fn connection(&mut self, address: &Address) -> Result<&mut Connection, Failure> {
        if !self.connections.contains_key(address) {
            let connection = Connection::open(&self.dialer, address)?;
            self.check_deployment(&connection)?;
            self.connections.insert(address.clone(), connection);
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
        loop {
            let (text, pause) = match attempt(self) {
                Ok(value) => {
                    self.unavailable_since = None;
                    self.noted.clear();
                    return Ok(value);
                }
                Err(Failure::Rejected(text)) => return Err(Error::failed(text)),
                Err(Failure::Full(text)) => {
                    self.unavailable_since = None;
                    (format!("waiting for space or memory on {text}"), RETRY_FULL_AFTER)
                }
                Err(Failure::Down(text) | Failure::Unavailable(text)) => {
                    if self.unavailable_since.get_or_insert_with(Instant::now).elapsed()
                        >= UNAVAILABLE_FOR_MAX
                    {
                        return Err(Error::failed(format!(
                            "{text}; no primary has answered for {UNAVAILABLE_FOR_MAX:?}. Check `idemctl status`, and run the command again"
                        )));
                    }
                    // The first node may be cut off, and still believe that it is the primary.
                    self.known.rotate_left(1);
                    self.forget();
                    (format!("waiting for a primary: {text}"), RETRY_AFTER)
                }
            };
            if self.noted.insert(text.clone()) {
                note!("{text}");
            }
            std::thread::sleep(pause);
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

    /// Asks the known nodes until one is the primary, or knows the primaries of the shards.
    fn search(&mut self) -> Result<(), Failure> {
        let mut best: Option<Failure> = None;
        let mut index = 0;
        // A node can name further ones.
        while let Some(address) = self.known.get(index).cloned() {
            index += 1;
            let failure = match self.ask(&address) {
                Ok(()) => return Ok(()),
                Err(failure) => failure,
            };
            // A node that answers says more than one that is down, and one node alone may have a wrong password.
            let rank = |failure: &Failure| match failure {
                Failure::Down(_) => 0,
                Failure::Rejected(_) => 1,
                Failure::Unavailable(_) | Failure::Full(_) => 2,
            };
            if best.as_ref().is_none_or(|best| rank(&failure) > rank(best)) {
                best = Some(failure);
            }
        }
        Err(best.expect("an address is required"))
    }

    fn ask(&mut self, address: &Address) -> Result<(), Failure> {
        let mut connection = Connection::open(&self.dialer, address)?;
        let deployment = self.check_deployment(&connection)?;
        if connection.info.is_cluster_node() {
            let nodes = connection.call(&["NODES"])?;
            for node in nodes.as_items().unwrap_or_default() {
                self.learn(
                    node.entry(b"address")
                        .and_then(text)
                        .and_then(|address| address.parse().ok()),
                );
            }
        }
        let owners = if connection.info.cluster_enabled == Some(true) {
            let ranges = connection.call(&["CLUSTER", "SLOTS"])?;
            self.read_slots(&ranges)
                .ok_or_else(|| unexpected(&connection, "CLUSTER SLOTS"))?
        } else if connection.info.has_role("master") {
            vec![Some(address.clone()); usize::from(SLOT_COUNT)]
        } else {
            self.learn(connection.info.primary());
            return Err(Failure::Unavailable(format!("{address} is not the primary")));
        };
        self.deployment = Some(deployment);
        self.owners = owners;
        self.connections.insert(address.clone(), connection);
        Ok(())
    }

    fn check_deployment(&self, connection: &Connection) -> Result<DeploymentId, Failure> {
        let address = &connection.address;
        let Some(found) = connection.info.deployment_id else {
            return Err(Failure::Unavailable(format!(
                "{address} is loading, or has not joined its cluster"
            )));
        };
        match self.deployment {
            Some(expected) if expected != found => Err(Failure::Unavailable(format!(
                "{address} belongs to the deployment {found}, not to {expected}"
            ))),
            _ => Ok(found),
        }
    }

    /// Each range has its first and last slot, and then its nodes, with the primary first.
    fn read_slots(&mut self, ranges: &Value) -> Option<Vec<Option<Address>>> {
        let address = |node: &Value| match node.as_items()? {
            [host, port, ..] => Address::new(text(host)?, &port.as_int()?.to_string()).ok(),
            _ => None,
        };
        let mut owners = vec![None; usize::from(SLOT_COUNT)];
        for range in ranges.as_items()? {
            let [first, last, nodes @ ..] = range.as_items()? else {
                return None;
            };
            let slots = usize::try_from(first.as_int()?).ok()?..=usize::try_from(last.as_int()?).ok()?;
            owners.get_mut(slots)?.fill(nodes.first().and_then(address));
            nodes.iter().for_each(|node| self.learn(address(node)));
        }
        Some(owners)
    }

    fn learn(&mut self, address: Option<Address>) {
        if let Some(address) = address.filter(|address| !self.known.contains(address)) {
            self.known.push(address);
        }
    }
}

pub(super) fn unexpected(connection: &Connection, command: &str) -> Failure {
    Failure::Rejected(format!(
        "{} has sent an unexpected reply to {command}",
        connection.address
    ))
}

fn text(value: &Value) -> Option<&str> {
    str::from_utf8(value.as_bytes()?).ok()
}

fn number(value: &Value) -> Option<u64> {
    text(value)?.parse().ok()
}
