//! Commands that write nothing must not allocate, apart from growing the output buffer.

use idem_engine::{Log, NoHost, Node, NodeConfig, Request, Reservation, Session, Write};
use idem_protocol::resp::Args;
use idem_protocol::wal::Record;
use idem_protocol::{Epoch, Lsn, UnixMs};

use super::ALLOCATIONS;

/// A log with unlimited space that discards its records.
pub(super) struct NullLog(pub(super) u64);

impl Log for NullLog {
    fn reserve(&mut self, _: Write, _record_bytes: u64) -> Reservation {
        Reservation::Granted
    }

    fn append(&mut self, _time: UnixMs, _db: u8, record: &Record<'_>) -> Lsn {
        self.0 += record.encoded_len();
        Lsn::new(self.0)
    }

    fn appended(&self) -> Lsn {
        Lsn::new(self.0)
    }
}

#[test]
fn probes_allocate_nothing() {
    let mut node = Node::new(NodeConfig {
        databases: 16,
        hash_seed: [1, 2, 3, 4],
        bulk_bytes_max: 16 << 20,
        is_shard: false,
    });
    node.open(Lsn::ZERO, UnixMs::new(1000), Epoch::default());
    let mut log = NullLog(0);
    let mut session = Session::default();
    // The output buffer has room, as a connection's has after its first replies.
    let mut out = Vec::with_capacity(1 << 20);
    let result = vec![b'r'; 4096];
    let mut run = |arguments: &[&[u8]], now: u64, out: &mut Vec<u8>| {
        node.execute(
            &mut session,
            Request::resolve(Args::from(arguments), UnixMs::new(now)).unwrap(),
            &mut log,
            &mut NoHost,
            out,
        )
        .unwrap();
    };
    for key in 0..5000_u32 {
        let key = key.to_string();
        run(
            &[
                b"IDEM",
                key.as_bytes(),
                b"BEGIN",
                b"fingerprint",
                b"owner",
                b"100000",
            ],
            1000,
            &mut out,
        );
        out.clear();
    }
    run(
        &[b"IDEM", b"1", b"COMPLETE", b"fingerprint", b"owner", &result],
        1000,
        &mut out,
    );
    run(&[b"SET", b"string", b"value"], 1000, &mut out);
    run(&[b"SET", b"short", b"value", b"PX", b"10"], 1000, &mut out);
    run(&[b"INCRBY", b"number", b"7"], 1000, &mut out);
    run(&[b"ONCE", b"once", b"100000"], 1000, &mut out);
    run(&[b"LIMIT", b"limit", b"1", b"100000"], 1000, &mut out);
    let held: &[&[u8]] = &[b"IDEM", b"held", b"BEGIN", b"f", b"o", b"100000", b"HOLD", b"5"];
    run(held, 1000, &mut out);
    run(&[b"GET", b"short"], 1020, &mut out);
    out.clear();

    // Each is a whole command: lookup, decision, reply, counters.
    let probes: [(&[&[u8]], &[u8]); 21] = [
        (
            &[b"IDEM", b"held", b"EXTEND", b"f", b"o", b"TTL", b"5"],
            b":1\r\n",
        ),
        (
            &[
                b"IDEM",
                b"0",
                b"BEGIN",
                b"fingerprint",
                b"owner",
                b"5",
                b"RETRYABLE",
                b"FENCE",
            ],
            b"*2\r\n$8\r\nacquired\r\n",
        ),
        (held, b"*3\r\n$9\r\nabandoned\r\n$1\r\no\r\n$4\r\n1005\r\n"),
        (
            &[b"IDEM", b"0", b"BEGIN", b"fingerprint", b"other", b"5"],
            b"*1\r\n$7\r\npending\r\n",
        ),
        (
            &[b"idem", b"0", b"begin", b"another", b"other", b"5"],
            b"*1\r\n$8\r\nconflict\r\n",
        ),
        (
            &[b"IDEM", b"1", b"BEGIN", b"fingerprint", b"other", b"5"],
            b"*2\r\n$9\r\ncompleted\r\n$4096\r\nrrrr",
        ),
        (
            &[b"IDEM", b"1", b"COMPLETE", b"fingerprint", b"owner", &result],
            b":1\r\n",
        ),
        (
            &[b"IDEM", b"1", b"COMPLETE", b"fingerprint", b"owner", b"other"],
            b":0\r\n",
        ),
        (
            &[b"IDEM", b"0", b"COMPLETE", b"fingerprint", b"other", b"r"],
            b":0\r\n",
        ),
        (
            &[b"IDEM", b"missing", b"ABORT", b"fingerprint", b"owner"],
            b":0\r\n",
        ),
        (&[b"GET", b"string"], b"$5\r\nvalue\r\n"),
        (&[b"GET", b"missing"], b"$-1\r\n"),
        (&[b"GET", b"short"], b"$-1\r\n"),
        (&[b"GET", b"1"], b"$4123\r\nIDM"),
        (&[b"SETNX", b"string", b"other"], b":0\r\n"),
        (&[b"INCRBY", b"number", b"0"], b":7\r\n"),
        (&[b"PEXPIRETIME", b"0"], b":101000\r\n"),
        (&[b"EXISTS", b"string", b"missing"], b":1\r\n"),
        (&[b"PTTL", b"0"], b":"),
        (&[b"ONCE", b"once", b"5"], b":0\r\n"),
        (&[b"LIMIT", b"limit", b"1", b"5"], b"$-1\r\n"),
    ];
    for (arguments, reply) in probes {
        let before = ALLOCATIONS.get();
        run(arguments, 1020, &mut out);
        let allocated = ALLOCATIONS.get() - before;
        let name = arguments
            .iter()
            .map(|argument| argument.escape_ascii().to_string())
            .collect::<Vec<_>>();
        assert!(out.starts_with(reply), "{name:?} answered {}", out.escape_ascii());
        assert_eq!(allocated, 0, "{name:?}");
        out.clear();
    }
}
