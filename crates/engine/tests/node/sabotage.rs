//! Checks that each sabotage mode has the defect that the crash tests must detect. Requires the `sabotage` feature.

#![cfg(feature = "sabotage")]

use idem_engine::{Log, NoHost, Node, NodeConfig, Request, Reservation, Sabotage, Session, Write};
use idem_protocol::resp::Args;
use idem_protocol::wal::{Opcode, Record};
use idem_protocol::{Epoch, Lsn, UnixMs};

struct OpcodeLog(Vec<Opcode>, u64);

impl Log for OpcodeLog {
    fn reserve(&mut self, _: Write, _record_bytes: u64) -> Reservation {
        Reservation::Granted
    }

    fn append(&mut self, _time: UnixMs, _db: u8, record: &Record<'_>) -> Lsn {
        self.0.push(record.opcode());
        self.1 += record.encoded_len();
        Lsn::new(self.1)
    }

    fn appended(&self) -> Lsn {
        Lsn::new(self.1)
    }
}

fn run_begin(sabotage: Sabotage) -> (Node, OpcodeLog) {
    let mut node = Node::new(NodeConfig {
        databases: 16,
        hash_seed: [1, 2, 3, 4],
        bulk_bytes_max: 1 << 20,
        is_shard: false,
    });
    node.set_sabotage(sabotage);
    node.open(Lsn::ZERO, UnixMs::new(1000), Epoch::default());
    let mut log = OpcodeLog(Vec::new(), 0);
    let arguments: [&[u8]; 6] = [b"IDEM", b"k", b"BEGIN", b"f", b"a", b"1000"];
    let args = Args::from(&arguments);
    node.execute(
        &mut Session::default(),
        Request::resolve(args, UnixMs::new(1000)).expect("a valid command"),
        &mut log,
        &mut NoHost,
        &mut Vec::new(),
    )
    .expect("the log has room");
    (node, log)
}

#[test]
fn no_sabotage() {
    let (node, log) = run_begin(Sabotage::None);
    assert_eq!(log.0, [Opcode::IdempotencyPut]);
    assert_eq!(node.barrier(), Lsn::ZERO);
}

#[test]
fn reply_before_sync() {
    let (node, _) = run_begin(Sabotage::ReplyBeforeSync);
    assert_eq!(node.barrier(), node.appended());
    assert!(node.synced() < node.appended());
}

#[test]
fn deadline_in_second_record() {
    let (mut node, mut log) = run_begin(Sabotage::DeadlineInSecondRecord);
    assert_eq!(log.0, [Opcode::StringPut]);
    assert!(node.keyspace().get(0, b"k").unwrap().deadline().is_none());
    node.tick(UnixMs::new(1001), &mut log);
    assert_eq!(log.0, [Opcode::StringPut, Opcode::DeadlinePut]);
    assert_eq!(node.keyspace().get(0, b"k").unwrap().deadline().get(), 2000);
}
