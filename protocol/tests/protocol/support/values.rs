//! The expected values of the golden vectors, independent of `testdata/vectors.py`.

use super::owned::{Owned, OwnedIdem};
use super::records::{hash_put, string_put};
use super::snapshot::SnapshotFile;
use idem_protocol::clock::{BootId, BootMark};
use idem_protocol::control::{Control, ControlCopy, PendingChange, Rewind, Role};
use idem_protocol::horizon::HorizonCause;
use idem_protocol::idem::{IdemState, Kept, Origin};
use idem_protocol::limit::{LimitRecord, Usage};
use idem_protocol::repl::{Hello, HelloEpoch, LinkKind, Message};
use idem_protocol::results::FileId;
use idem_protocol::snapshot::{SnapshotHeader, SnapshotTrailer};
use idem_protocol::wal::{FORMAT_VERSION, Predecessor, Salt, SegmentHeader};
use idem_protocol::{ClusterId, Epoch, HistoryEntry, Lsn, NodeId, UnixMs};

pub(crate) const SALT: Salt = Salt([0x50, 0x51, 0x52, 0x53, 0x54, 0x55, 0x56, 0x57]);
pub(crate) const EPOCH: Epoch = Epoch {
    number: 7,
    nonce: 0x1122_3344_5566_7788,
};
pub(crate) const BEFORE: Epoch = Epoch {
    number: 6,
    nonce: 0x99aa_bbcc_ddee_ff00,
};
pub(crate) const NO_EPOCH: Epoch = Epoch { number: 0, nonce: 0 };
pub(crate) const FILE: FileId = FileId {
    class: 26,
    seal: Lsn::new(4968),
    nonce: 0x1122_3344_5566_7788,
};
pub(crate) const TIME: u64 = 1_700_000_000_123;
pub(crate) const DEADLINE: u64 = TIME + 86_400_000;
pub(crate) const FIRST_RECORD_LSN: u64 = (1 << 32) - 300;

fn counting<const N: usize>(first: u8) -> [u8; N] {
    std::array::from_fn(|index| first + u8::try_from(index).unwrap())
}

pub(crate) fn node_a() -> NodeId {
    NodeId(counting(0x10))
}

pub(crate) fn node_b() -> NodeId {
    NodeId(counting(0x20))
}

pub(crate) fn cluster() -> ClusterId {
    ClusterId(counting(0xc0))
}

fn ancestors() -> Vec<ClusterId> {
    vec![ClusterId(counting(0x50)), ClusterId(counting(0x60))]
}

pub(crate) fn history() -> Vec<HistoryEntry> {
    vec![
        HistoryEntry {
            epoch: BEFORE,
            node: node_b(),
            first_lsn: Lsn::ZERO,
            is_recovery: false,
        },
        HistoryEntry {
            epoch: EPOCH,
            node: node_a(),
            first_lsn: Lsn::new(4_000_000_000),
            is_recovery: true,
        },
    ]
}

pub(crate) const HELD: IdemState = IdemState::Held {
    until_ms: DEADLINE - 1000,
};

pub(crate) fn idem(state: IdemState, result: &[u8]) -> OwnedIdem {
    let (fingerprint, owner) = (counting::<64>(0x40).to_vec(), counting::<32>(0xa0).to_vec());
    OwnedIdem {
        state,
        fingerprint,
        owner,
        result: result.to_vec(),
        label: Default::default(),
    }
}

pub(crate) fn idem_records() -> Vec<(&'static str, OwnedIdem)> {
    let sliding = IdemState::Kept(Kept {
        hold_until_ms: DEADLINE - 1000,
        ttl_ms: 86_400_000,
        origin: Origin {
            begun_ms: TIME,
            created_ms: TIME - 5000,
        },
        replaces_released: false,
        is_forgotten: false,
        is_sliding: true,
    });
    vec![
        ("pending", idem(IdemState::Pending, b"")),
        ("completed", idem(IdemState::Completed, b"paid\r\n\x00\xff")),
        ("completed-empty", idem(IdemState::Completed, b"")),
        ("aborted", idem(IdemState::Aborted, b"")),
        ("held", idem(HELD, b"")),
        (
            "sliding",
            OwnedIdem {
                label: (b"charge".to_vec(), b"order 17".to_vec()),
                ..idem(sliding, b"")
            },
        ),
    ]
}

pub(crate) fn limit_records() -> Vec<(&'static str, LimitRecord)> {
    let fixed = Usage::Fixed {
        count: 9,
        previous: 0,
    };
    let sliding = Usage::Sliding {
        count: 9,
        previous: 4,
    };
    let tokens = Usage::Tokens { level: 5 << 19 };
    vec![
        (
            "fixed",
            LimitRecord {
                max: 10,
                window_ms: 60_000,
                start_ms: TIME,
                usage: fixed,
            },
        ),
        (
            "sliding",
            LimitRecord {
                max: (1 << 31) - 1,
                window_ms: u32::MAX,
                start_ms: TIME,
                usage: sliding,
            },
        ),
        (
            "tokens",
            LimitRecord {
                max: 1_000_000,
                window_ms: 1_000,
                start_ms: TIME,
                usage: tokens,
            },
        ),
    ]
}

pub(crate) fn segment_headers() -> Vec<(&'static str, SegmentHeader)> {
    let header = |first, epoch, predecessor| SegmentHeader {
        format: FORMAT_VERSION,
        node: node_a(),
        cluster: cluster(),
        first_lsn: Lsn::new(first),
        salt: SALT,
        epoch,
        predecessor,
    };
    let end_lsn = Lsn::new(67_108_000);
    let before = Predecessor {
        first_lsn: Lsn::ZERO,
        end_lsn,
        crc: 0xdead_beef,
    };
    vec![
        ("first", header(0, NO_EPOCH, None)),
        ("successor", header(67_108_000, EPOCH, Some(before))),
    ]
}

pub(crate) fn snapshots() -> Vec<(&'static str, SnapshotFile)> {
    let record = idem(IdemState::Completed, b"paid\r\n\x00\xff").encode();
    let at = |lsn, time, db, item| (Lsn::new(lsn), UnixMs::new(time), db, item);
    let full = SnapshotFile {
        header: SnapshotHeader {
            format: FORMAT_VERSION,
            cluster: cluster(),
            start_lsn: Lsn::new(5000),
        },
        items: vec![
            at(5000, TIME, 0, string_put(b"greeting", 0, b"hello")),
            at(5000, TIME, 0, string_put(b"order:1", DEADLINE, &record)),
            at(
                6000,
                TIME + 5,
                3,
                hash_put(b"cart", DEADLINE, &[(b"apple", b"3")]),
            ),
        ],
        trailer: SnapshotTrailer {
            end_lsn: Lsn::new(7000),
            epoch: EPOCH,
            end_crc: 0xcafe_f00d,
            log_time: UnixMs::new(TIME + 9),
            history: history(),
            databases: vec![(0, 2), (3, 1)],
        },
    };
    let empty = SnapshotFile {
        header: SnapshotHeader {
            format: FORMAT_VERSION,
            cluster: cluster(),
            start_lsn: Lsn::ZERO,
        },
        items: Vec::new(),
        trailer: SnapshotTrailer::default(),
    };
    vec![("full", full), ("empty", empty)]
}

pub(crate) fn controls() -> Vec<(&'static str, ControlCopy)> {
    let new = Control {
        node: node_a(),
        cluster: cluster(),
        newest_segment: Some(Lsn::ZERO),
        ..Control::default()
    };
    let replica = Control {
        node: node_a(),
        cluster: cluster(),
        role: Role::Replica,
        primary_address: "10.0.0.1:6379".to_owned(),
        newest_epoch: Epoch {
            number: 8,
            nonce: 0x1122,
        },
        clock_offset_ms: -1500,
        history: history(),
        newest_snapshot: Some(Lsn::new(5000)),
        newest_segment: Some(Lsn::new(4096)),
        clean_end: Some(Lsn::new(7000)),
        pending_change: PendingChange::Install {
            old_log: "7-5000+".to_owned(),
        },
        expired_until: UnixMs::new(TIME),
        ancestors: ancestors(),
        sync_replicas: 2,
        is_counted: true,
        present_replicas: vec![node_b()],
        replaced_replicas: vec![node_a(), node_b()],
        boot_mark: Some(BootMark {
            boot: BootId(*b"`abcdefghijklmno"),
            uptime_ms: 90_000,
            time: UnixMs::new(TIME),
        }),
        ..Control::default()
    };
    let cluster_node = Control {
        role: Role::ClusterNode,
        ..new.clone()
    };
    let copy = ControlCopy::new;
    vec![
        ("new-primary", copy(1, new.clone())),
        ("replica", copy(42, replica)),
        ("cluster-node", copy(2, cluster_node.clone())),
        (
            "committed-floor",
            copy(
                3,
                Control {
                    committed: Lsn::new(6000),
                    pending_change: PendingChange::Rewind(Rewind {
                        lsn: Lsn::new(6500),
                        name: "7-6500".to_owned(),
                    }),
                    ..cluster_node
                },
            ),
        ),
        (
            "horizon-due",
            copy(
                4,
                Control {
                    horizon_due: Some(HorizonCause::Restore),
                    pending_change: PendingChange::Restore {
                        at: UnixMs::new(TIME),
                    },
                    ..new
                },
            ),
        ),
    ]
}

/// The payload of the log data vector: a Clock record at lsn 7000.
pub(crate) fn log_data() -> Vec<u8> {
    Owned::Clock.encode(Lsn::new(7000), UnixMs::new(TIME), 0)
}

pub(crate) fn messages(log_data: &[u8]) -> Vec<(&'static str, Message<'_>)> {
    let epochs = history().iter().map(HelloEpoch::from).collect();
    let hello = |kind, history| {
        Message::Hello(Hello {
            node: node_b(),
            cluster: cluster(),
            address: "10.0.0.2:6379".to_owned(),
            kind,
            format: 3,
            history,
            durable: Lsn::new(7000),
            durable_crc: 0xcafe_f00d,
            ancestors: ancestors(),
        })
    };
    let (epoch, read_index, at, time) = (EPOCH, 42, Lsn::new(7000), UnixMs::new(TIME));
    let reason = "the logs diverge".to_owned();
    let snapshot = Message::Snapshot {
        size: 1 << 33,
        start: Lsn::new(5000),
    };
    let refuse = Message::Refuse {
        code: 3,
        text: "another cluster – refused".to_owned(),
        primary_address: "10.0.0.1:6379".to_owned(),
    };
    let data = Message::LogData {
        epoch,
        first: at,
        bytes: log_data,
    };
    let heartbeat = Message::Heartbeat {
        epoch,
        read_index,
        time,
        sent: at,
    };
    let ack = Message::Ack {
        epoch,
        read_index,
        received: Lsn::new(7024),
        durable: at,
        applied: Lsn::new(6999),
    };
    let id = FILE;
    vec![
        ("hello", hello(LinkKind::Replica, epochs)),
        ("continue", Message::Continue { lsn: at }),
        ("full-resync", Message::FullResync { reason }),
        ("snapshot", snapshot),
        ("refuse", refuse),
        ("log-data", data),
        ("heartbeat", heartbeat),
        ("ack", ack),
        ("cluster", Message::Cluster(b"opaque")),
        ("want-file", Message::WantFile(Some(id))),
        ("want-log", Message::WantFile(None)),
        ("result-file", Message::ResultFile { id, size: 1 << 26 }),
        ("lacks-space", Message::LacksSpace(true)),
        ("counted", Message::Counted(true)),
        ("hello-observer", hello(LinkKind::Observer, Vec::new())),
    ]
}
