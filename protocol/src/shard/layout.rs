//! The shards of a deployment, and their slots.

use std::collections::BTreeMap;

use super::codec::{ShardError, put_count, read_all, read_id, read_list, read_variant, require};
use super::{ShardId, SlotTable};
use crate::NodeId;
use crate::cursor::{Cursor, put_string};

/// The most active shards of one deployment. Each node has a link to every data node.
pub const SHARDS_MAX: usize = 64;

/// A cluster has at most seven voters, so this limit only rejects a forged layout.
const NODES_MAX: usize = 16;

/// A data node of a shard.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ShardNode {
    /// The id of its data directory.
    pub id: NodeId,
    /// A host name or an IP address, without brackets: 1 to 255 letters, digits and `.-_:%`.
    pub host: String,
    /// The client port that the node announces.
    pub port: u16,
    /// The port for other nodes.
    pub peer_port: u16,
}

/// A shard's part in its deployment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Standing {
    /// The shard may own slots.
    Active,
    /// The operator has removed the shard, and may add it again.
    Removed,
    /// The operator has declared the shard dead, and has named this successor. This is final: the other shards ignore
    /// its records.
    Replaced(ShardId),
}

impl Standing {
    fn successor(self) -> Option<ShardId> {
        match self {
            Standing::Replaced(successor) => Some(successor),
            Standing::Active | Standing::Removed => None,
        }
    }

    /// The name that tools print.
    pub const fn name(self) -> &'static str {
        match self {
            Standing::Active => "active",
            Standing::Removed => "removed",
            Standing::Replaced(_) => "replaced",
        }
    }
}

/// One shard. An entry is never deleted, because an older layout would bring it back.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ShardEntry {
    /// Only the operator changes it.
    pub standing: Standing,
    /// Rises with each change of the standing.
    pub standing_version: u32,
    /// At least one node. Only the shard itself changes the list.
    pub nodes: Vec<ShardNode>,
    /// Rises with each change of the nodes.
    pub nodes_version: u32,
}

impl ShardEntry {
    /// The entry of a new shard.
    pub fn new(nodes: Vec<ShardNode>) -> ShardEntry {
        ShardEntry {
            standing: Standing::Active,
            standing_version: 1,
            nodes,
            nodes_version: 1,
        }
    }

    /// Changes the standing, so that the change wins a merge. A replaced shard keeps its successor.
    pub fn set_standing(&mut self, standing: Standing) {
        if standing != self.standing && self.standing.successor().is_none() {
            (self.standing, self.standing_version) = (standing, self.standing_version.saturating_add(1));
        }
    }

    fn merge(&mut self, other: &ShardEntry) {
        let rank = |entry: &ShardEntry| (entry.standing.successor(), entry.standing_version, entry.standing);
        if rank(other) > rank(self) {
            (self.standing, self.standing_version) = (other.standing, other.standing_version);
        }
        if other.nodes_version > self.nodes_version {
            (self.nodes, self.nodes_version) = (other.nodes.clone(), other.nodes_version);
        }
    }
}

/// One shard's knowledge of its deployment.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Layout {
    /// The id of one of the deployment's first shards. It keeps two deployments apart that share a secret.
    pub deployment: ShardId,
    /// Every owner has an entry in `shards`.
    pub slots: SlotTable,
    /// All shards that ever belonged to the deployment.
    pub shards: BTreeMap<ShardId, ShardEntry>,
}

impl Layout {
    /// A new deployment. The shards get equal ranges in this order.
    ///
    /// # Panics
    /// Without a shard.
    pub fn new(shards: Vec<(ShardId, Vec<ShardNode>)>) -> Layout {
        let ids = Vec::from_iter(shards.iter().map(|(id, _)| *id));
        Layout {
            slots: SlotTable::even(&ids),
            deployment: ids[0],
            shards: shards
                .into_iter()
                .map(|(id, nodes)| (id, ShardEntry::new(nodes)))
                .collect(),
        }
    }

    /// The standing of a shard that has an entry.
    pub fn standing(&self, shard: ShardId) -> Option<Standing> {
        self.shards.get(&shard).map(|entry| entry.standing)
    }

    /// The shard that has replaced `shard`.
    pub fn successor(&self, shard: ShardId) -> Option<ShardId> {
        self.standing(shard)?.successor()
    }

    /// The last shard in the chain of successors, or `shard` itself. A successor can die before or after its adoption.
    pub fn last_successor(&self, shard: ShardId) -> ShardId {
        // The bound ends a circle, which only a forged layout has.
        let chain = std::iter::successors(Some(shard), |id| self.successor(*id));
        chain.take(self.shards.len() + 1).last().unwrap_or(shard)
    }

    /// The shards that are active or own a slot.
    pub fn current(&self) -> impl Iterator<Item = (ShardId, &ShardEntry)> {
        let is_owner = |id| self.slots.ranges().any(|(_, assignment)| assignment.owner == id);
        let entries = self.shards.iter().map(|(id, entry)| (*id, entry));
        entries.filter(move |(id, entry)| entry.standing == Standing::Active || is_owner(*id))
    }

    /// Takes everything that has a higher version in `other`. Ignores the layout of another deployment.
    pub fn merge(&mut self, other: &Layout) {
        if other.deployment != self.deployment {
            return;
        }
        self.slots.merge(&other.slots);
        for (id, theirs) in &other.shards {
            let own = self.shards.entry(*id).or_insert_with(|| theirs.clone());
            own.merge(theirs);
        }
    }

    /// Appends the layout.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.deployment.0);
        self.slots.put(out);
        put_count(out, self.shards.len());
        for (id, entry) in &self.shards {
            out.extend_from_slice(&id.0);
            out.push(match entry.standing {
                Standing::Active => 0,
                Standing::Removed => 1,
                Standing::Replaced(_) => 2,
            });
            out.extend(entry.standing.successor().iter().flat_map(|id| id.0));
            out.extend_from_slice(&entry.standing_version.to_le_bytes());
            out.extend_from_slice(&entry.nodes_version.to_le_bytes());
            put_count(out, entry.nodes.len());
            for node in &entry.nodes {
                out.extend_from_slice(&node.id.0);
                put_string(out, node.host.as_bytes());
                out.extend_from_slice(&node.port.to_le_bytes());
                out.extend_from_slice(&node.peer_port.to_le_bytes());
            }
        }
    }

    /// Decodes a layout that fills `bytes`.
    pub fn decode(bytes: &[u8]) -> Result<Layout, ShardError> {
        read_all(bytes, Layout::read)
    }

    pub(super) fn read(cursor: &mut Cursor<'_>) -> Result<Layout, ShardError> {
        let (deployment, slots) = (read_id(cursor)?, SlotTable::read(cursor)?);
        let entries = read_list(cursor, |cursor| {
            let id = read_id(cursor)?;
            let entry = ShardEntry {
                standing: match read_variant(
                    cursor,
                    &[Some(Standing::Active), Some(Standing::Removed), None],
                )? {
                    Some(standing) => standing,
                    None => Standing::Replaced(read_id(cursor)?),
                },
                standing_version: cursor.u32()?,
                nodes_version: cursor.u32()?,
                nodes: read_list(cursor, read_node)?,
            };
            require(!entry.nodes.is_empty(), "a shard has no node")?;
            require(entry.nodes.len() <= NODES_MAX, "a shard has more than 16 nodes")?;
            Ok((id, entry))
        })?;
        require(
            entries.is_sorted_by(|a, b| a.0 < b.0),
            "the shards are out of order",
        )?;
        let shards = BTreeMap::from_iter(entries);
        let is_listed = slots
            .ranges()
            .all(|(_, assignment)| shards.contains_key(&assignment.owner));
        require(is_listed, "the owner of a slot is not among the shards")?;
        Ok(Layout {
            deployment,
            slots,
            shards,
        })
    }
}

fn read_node(cursor: &mut Cursor<'_>) -> Result<ShardNode, ShardError> {
    let (id, host) = (cursor.node()?, cursor.string()?);
    // Replies contain the host, so it must not contain a separator.
    let is_plain = |byte: &u8| byte.is_ascii_alphanumeric() || b".-_:%".contains(byte);
    require(
        (1..=255).contains(&host.len()) && host.iter().all(is_plain),
        "a host is invalid",
    )?;
    Ok(ShardNode {
        id,
        host: String::from_utf8_lossy(host).into_owned(),
        port: cursor.u16()?,
        peer_port: cursor.u16()?,
    })
}
