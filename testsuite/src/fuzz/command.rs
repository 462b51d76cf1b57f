//! Fuzzes the command path without a socket: decoder, command table, engine, log records and reply.
//!
//! [`NodeTarget`] does the checking. Each command has exactly one well-formed reply, which depends only on appended
//! records. The state always equals the last snapshot plus a replay of the log.

use std::time::Duration;

use idem_protocol::resp::decode::{DecodeStep, Decoder, Limits};

use super::bytes::plan;
use crate::contract::{Connection, Target};
use crate::node_target::NodeTarget;

/// Large enough to exceed every token limit, and small enough to be fast.
const LIMITS: Limits = Limits {
    bulk_bytes: 4096,
    array_count: 64,
    inline_bytes: 4096,
};

/// Longer inputs add time but no coverage.
const COMMANDS_MAX: usize = 64;

/// Flags in a byte of the plan.
const OTHER_CONNECTION: u8 = 1;
const RESTART: u8 = 2;
const WAIT: u8 = 4;

/// Runs arbitrary bytes as the requests of two connections.
///
/// The input is a length byte (0–8), a plan of that length, and the requests. The commands cycle through the plan. Each
/// byte selects the connection, a restart and a delay.
///
/// # Panics
/// When a check fails.
pub fn command(mut data: &[u8]) {
    let plan = plan(&mut data, 8);
    let mut node = NodeTarget::new();
    let mut connections = [node.connect(), node.connect()];
    let mut decoder = Decoder::new();
    for index in 0..COMMANDS_MAX {
        let consumed = match decoder.step(data, &LIMITS) {
            DecodeStep::Command { consumed } => consumed,
            DecodeStep::Empty { consumed } => {
                data = &data[consumed..];
                continue;
            }
            DecodeStep::NeedMore { .. } | DecodeStep::Error(_) => break,
        };
        let args: Vec<&[u8]> = decoder.args(data).iter().collect();
        let flags = match plan {
            [] => 0,
            plan => plan[index % plan.len()],
        };
        if flags & WAIT != 0 {
            // 1 ms to 24 days, which exceeds the longest TTL of IDEM.
            node.idle(Duration::from_millis(1 << (flags >> 3)));
        }
        if flags & RESTART != 0 {
            // A restart closes all connections.
            node.restart();
            connections = [node.connect(), node.connect()];
        }
        let connection = &mut connections[usize::from(flags & OTHER_CONNECTION)];
        connection
            .send(&args)
            .unwrap_or_else(|error| panic!("{error}: {args:02x?}"));
        data = &data[consumed..];
    }
    node.restart();
    // The recovered node must still serve commands.
    let mut after = node.connect();
    after.send(&[b"DBSIZE"]).expect("a replayed node answers");
}
