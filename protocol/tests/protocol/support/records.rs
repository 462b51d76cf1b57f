//! The log records that the golden vectors hold.

use super::owned::{Owned, OwnedIdem};
use super::values::{BEFORE, DEADLINE, EPOCH, FILE, HELD, NO_EPOCH, TIME, idem, node_a, node_b};
use idem_protocol::horizon::{Horizon, HorizonCause, Loss};
use idem_protocol::idem::{IdemState, Kept, Origin};
use idem_protocol::results::Place;
use idem_protocol::wal::{DeleteReason, EpochReason, PackedHash};
use idem_protocol::{Deadline, Epoch, UnixMs};

pub(crate) fn string_put(key: &[u8], deadline: u64, value: &[u8]) -> Owned {
    Owned::StringPut {
        key: key.to_vec(),
        deadline,
        value: value.to_vec(),
    }
}

fn delete(reason: DeleteReason, key: &[u8]) -> Owned {
    Owned::Delete {
        reason,
        key: key.to_vec(),
    }
}

pub(crate) fn hash_put(key: &[u8], deadline: u64, fields: &[(&[u8], &[u8])]) -> Owned {
    Owned::HashPut {
        key: key.to_vec(),
        deadline,
        packed: PackedHash::pack(fields.iter().copied()).unwrap(),
    }
}

fn transition(key: &[u8], record: OwnedIdem) -> Owned {
    Owned::IdempotencyPut {
        key: key.to_vec(),
        deadline: DEADLINE,
        record,
        is_merged: false,
    }
}

fn transaction() -> Owned {
    let short = OwnedIdem {
        state: IdemState::Pending,
        fingerprint: b"f".to_vec(),
        owner: b"o".to_vec(),
        result: Vec::new(),
        label: Default::default(),
    };
    Owned::Transaction(vec![
        (0, string_put(b"a", 0, b"1")),
        (0, delete(DeleteReason::Command, b"b")),
        (
            1,
            Owned::DeadlinePut {
                key: b"c".to_vec(),
                deadline: DEADLINE,
            },
        ),
        (1, hash_put(b"d", 0, &[(b"f", b"v")])),
        (2, Owned::FlushDb),
        (0, transition(b"order:1", short)),
    ])
}

/// Name, database and record. The records are consecutive from `FIRST_RECORD_LSN`, and 1 ms apart from `TIME`.
pub(crate) fn records() -> Vec<(&'static str, u8, Owned)> {
    let epoch_start = |epoch, node, previous, reason| Owned::EpochStart {
        epoch,
        node,
        previous,
        reason,
        horizon: None,
    };
    let origin = Origin {
        begun_ms: TIME,
        created_ms: TIME - 5000,
    };
    let kept = |is_forgotten: bool| {
        let kept = Kept {
            hold_until_ms: DEADLINE - 1000,
            ttl_ms: 86_400_000,
            origin,
            replaces_released: !is_forgotten,
            is_forgotten,
            is_sliding: false,
        };
        idem(IdemState::Kept(kept), b"")
    };
    let pending = idem(IdemState::Pending, b"");
    let completed = idem(IdemState::Completed, b"paid\r\n\x00\xff");
    let first = Epoch {
        number: 1,
        nonce: 0xab_cdef,
    };
    let greeting = b"greeting".to_vec();
    vec![
        ("string-put", 0, string_put(b"greeting", DEADLINE, b"hello\r\n")),
        ("string-put-forever", 255, string_put(b"", 0, b"")),
        ("delete-command", 0, delete(DeleteReason::Command, b"greeting")),
        ("delete-evicted", 3, delete(DeleteReason::Evicted, b"\x00\xff")),
        (
            "deadline-put",
            0,
            Owned::DeadlinePut {
                key: greeting.clone(),
                deadline: DEADLINE,
            },
        ),
        (
            "deadline-put-none",
            0,
            Owned::DeadlinePut {
                key: greeting,
                deadline: 0,
            },
        ),
        (
            "hash-put",
            1,
            hash_put(b"cart", DEADLINE, &[(b"apple", b"3"), (b"", b"")]),
        ),
        ("flush-db", 9, Owned::FlushDb),
        ("flush-all", 0, Owned::FlushAll),
        ("transaction", 0, transaction()),
        (
            "epoch-start",
            0,
            epoch_start(EPOCH, node_a(), BEFORE, EpochReason::Start),
        ),
        (
            "epoch-promotion",
            0,
            epoch_start(EPOCH, node_b(), BEFORE, EpochReason::Promotion),
        ),
        (
            "epoch-restore",
            0,
            epoch_start(first, node_b(), NO_EPOCH, EpochReason::Restore),
        ),
        ("clock", 0, Owned::Clock),
        ("idempotency-pending", 0, transition(b"order:1", pending)),
        (
            "idempotency-completed",
            0,
            transition(b"order:1", completed.clone()),
        ),
        (
            "idempotency-completed-empty",
            0,
            transition(b"order:2", idem(IdemState::Completed, b"")),
        ),
        (
            "idempotency-aborted",
            0,
            transition(b"order:1", idem(IdemState::Aborted, b"")),
        ),
        ("idempotency-held", 0, transition(b"order:1", idem(HELD, b""))),
        ("delete-moved", 0, delete(DeleteReason::Moved, b"order:1")),
        (
            "ownership-moving",
            0,
            Owned::Ownership(super::shards::moving().encode()),
        ),
        (
            "ownership-restored",
            0,
            Owned::Ownership(super::shards::restored().encode()),
        ),
        (
            "tombstone",
            3,
            Owned::Tombstone(
                b"order:1".to_vec(),
                Place {
                    position: 4000,
                    class: 26,
                },
            ),
        ),
        ("seal", 0, Owned::Seal(FILE.nonce)),
        ("drop-file", 0, Owned::DropFile(FILE)),
        (
            "idempotency-kept",
            0,
            Owned::IdempotencyPut {
                key: b"order:1".to_vec(),
                deadline: Deadline::KEPT.get(),
                record: kept(false),
                is_merged: false,
            },
        ),
        ("idempotency-forgotten", 0, transition(b"order:1", kept(true))),
        (
            "idempotency-released",
            0,
            transition(b"order:1", idem(IdemState::Released(origin), b"")),
        ),
        (
            "idempotency-merged",
            0,
            Owned::IdempotencyPut {
                key: b"order:1".to_vec(),
                deadline: DEADLINE,
                record: completed,
                is_merged: true,
            },
        ),
        (
            "horizon-set",
            0,
            Owned::Horizon(Some(Horizon {
                time: UnixMs::new(TIME - 5000),
                cause: HorizonCause::Operator,
                survived: None,
            })),
        ),
        ("horizon-clear", 0, Owned::Horizon(None)),
        (
            "epoch-forced",
            0,
            Owned::EpochStart {
                epoch: EPOCH,
                node: node_b(),
                previous: BEFORE,
                reason: EpochReason::Promotion,
                horizon: Some(Loss {
                    cause: HorizonCause::ForcedFailover,
                    survived: UnixMs::new(TIME - 9000),
                }),
            },
        ),
        (
            "horizon-outage",
            0,
            Owned::Horizon(Some(Horizon {
                time: UnixMs::new(TIME - 5000),
                cause: HorizonCause::Restore,
                survived: Some(UnixMs::new(TIME - 9000)),
            })),
        ),
        (
            "epoch-long-stop",
            0,
            Owned::EpochStart {
                epoch: EPOCH,
                node: node_b(),
                previous: BEFORE,
                reason: EpochReason::Promotion,
                horizon: Some(Loss {
                    cause: HorizonCause::LongStop,
                    survived: UnixMs::new(TIME - 9000),
                }),
            },
        ),
    ]
}
