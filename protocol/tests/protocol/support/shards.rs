//! The ownership records and the messages between shards that the golden vectors hold.

use std::collections::BTreeMap;
use std::sync::Arc;

use idem_protocol::shard::{
    Assignment, Change, Hint, Layout, Move, MoveId, MoveStep, Ownership, ShardEntry, ShardId, ShardMessage,
    ShardNode, SlotTable, Standing,
};
use idem_protocol::{ClusterId, Lsn, NodeId, UnixMs};

use super::records::string_put;
use super::values::{TIME, node_a, node_b};

const MOVE: MoveId = MoveId {
    version: 2,
    lsn: Lsn::new(5000),
};

fn id(first: u8) -> ShardId {
    ClusterId(std::array::from_fn(|index| first + u8::try_from(index).unwrap()))
}

fn node(id: NodeId, host: &str) -> ShardNode {
    ShardNode {
        id,
        host: host.to_owned(),
        port: 6379,
        peer_port: 16379,
    }
}

pub(crate) fn moving() -> Ownership {
    let (own, other) = (id(0xc0), id(0xd0));
    let mut slots = SlotTable::even(&[own, other]);
    slots.assign(
        &"16383".parse().unwrap(),
        Assignment {
            owner: own,
            version: 2,
        },
    );
    let removed = ShardEntry {
        standing: Standing::Removed,
        standing_version: 2,
        nodes: vec![node(node_b(), "::1")],
        nodes_version: 3,
    };
    let shards = BTreeMap::from([
        (own, ShardEntry::new(vec![node(node_a(), "a.example")])),
        (other, removed),
    ]);
    Ownership {
        lsn: MOVE.lsn,
        owned: slots.slots_of(own),
        open: Some(Move {
            id: MOVE,
            step: MoveStep::Moving,
            partner: other,
            slots: "0-99,16383".parse().unwrap(),
        }),
        ..Ownership::new(
            own,
            Change::Moving,
            Layout {
                deployment: own,
                slots,
                shards,
            },
        )
    }
}

pub(crate) fn restored() -> Ownership {
    let mut restored = moving().restored(id(0xe0), Lsn::new(7000));
    restored
        .layout
        .shards
        .entry(id(0xd0))
        .and_modify(|entry| entry.standing = Standing::Replaced(id(0xc0)));
    restored
}

pub(crate) fn messages() -> Vec<(&'static str, ShardMessage)> {
    let hint = Hint {
        shard: id(0xc0),
        node: node_a(),
        plain_port: 6379,
        tls_port: 0,
        epoch: 7,
        primary: node_a(),
        is_serving: true,
        record: Some(Arc::new(moving())),
    };
    let of_replica = Hint {
        primary: node_b(),
        is_serving: false,
        record: None,
        ..hint
    };
    let records = string_put(b"k", 0, b"v").encode(Lsn::ZERO, UnixMs::ZERO, 0);
    vec![
        ("subscribe", ShardMessage::Subscribe(Some(id(0xd0)))),
        ("hint", ShardMessage::Hint(hint)),
        ("hint-of-replica", ShardMessage::Hint(of_replica)),
        ("heartbeat", ShardMessage::Heartbeat),
        (
            "start",
            ShardMessage::Start {
                source: id(0xc0),
                id: MOVE,
            },
        ),
        (
            "keys",
            ShardMessage::Keys {
                time: UnixMs::new(TIME),
                records,
            },
        ),
        ("end", ShardMessage::End),
        ("accepted", ShardMessage::Accepted),
        ("refused", ShardMessage::Refused("the target is full".to_owned())),
    ]
}

/// Decodes a message with its length.
pub(crate) fn decode(bytes: &[u8]) -> Option<ShardMessage> {
    let (prefix, rest) = bytes.split_first_chunk()?;
    ShardMessage::decode(rest.get(..usize::try_from(ShardMessage::length(*prefix)?).ok()?)?).ok()
}
