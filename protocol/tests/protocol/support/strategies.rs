//! Proptest strategies for every format, biased towards boundary values.

use super::owned::{Owned, OwnedIdem};
use idem_protocol::clock::{BootId, BootMark};
use idem_protocol::control::{Control, PendingChange, Rewind, Role};
use idem_protocol::horizon::{Horizon, HorizonCause, Loss};
use idem_protocol::idem::{IdemState, Kept, Origin, TOKEN_BYTES_MAX};
use idem_protocol::repl::{Hello, HelloEpoch, LinkKind, Message};
use idem_protocol::snapshot::SnapshotTrailer;
use idem_protocol::wal::{DeleteReason, EpochReason, PackedHash};
use idem_protocol::{ClusterId, Epoch, HistoryEntry, Lsn, NodeId, UnixMs};
use proptest::prelude::*;

/// Uniform numbers would almost never be small or at a boundary.
pub(crate) fn number() -> impl Strategy<Value = u64> {
    prop_oneof![
        0..300u64,
        any::<u64>(),
        Just(1 << 32),
        Just((1 << 48) - 1),
        Just(u64::MAX - 1),
        Just(u64::MAX)
    ]
}

/// Positions that leave room for the records of a test.
pub(crate) fn lsn() -> impl Strategy<Value = Lsn> {
    prop_oneof![0..300u64, 0..1u64 << 63, Just((1 << 32) - 1), Just(1 << 63)].prop_map(Lsn::new)
}

pub(crate) fn time() -> impl Strategy<Value = UnixMs> {
    prop_oneof![Just(0), 0..1u64 << 48, Just((1 << 48) - 1)].prop_map(UnixMs::new)
}

pub(crate) fn bytes() -> impl Strategy<Value = Vec<u8>> {
    prop_oneof![3 => prop::collection::vec(any::<u8>(), 0..24), 1 => prop::collection::vec(any::<u8>(), 0..600)]
}

pub(crate) fn node() -> impl Strategy<Value = NodeId> {
    any::<[u8; 16]>().prop_map(NodeId)
}

pub(crate) fn cluster() -> impl Strategy<Value = ClusterId> {
    any::<[u8; 16]>().prop_map(ClusterId)
}

pub(crate) fn epoch() -> impl Strategy<Value = Epoch> {
    (number(), number()).prop_map(|(number, nonce)| Epoch { number, nonce })
}

pub(crate) fn entry() -> impl Strategy<Value = HistoryEntry> {
    (epoch(), node(), lsn(), any::<bool>()).prop_map(|(epoch, node, first_lsn, is_recovery)| HistoryEntry {
        epoch,
        node,
        first_lsn,
        is_recovery,
    })
}

fn cause() -> impl Strategy<Value = Option<HorizonCause>> {
    prop::option::of(prop::sample::select(&HorizonCause::ALL[..]))
}

fn loss() -> impl Strategy<Value = Option<Loss>> {
    (cause(), time()).prop_map(|(cause, log_time)| Loss::of_epoch(cause, Lsn::MAX, log_time))
}

fn origin() -> impl Strategy<Value = Origin> {
    (time(), time()).prop_map(|(begun, created)| Origin {
        begun_ms: begun.get(),
        created_ms: created.get(),
    })
}

fn kept() -> impl Strategy<Value = Kept> {
    (number(), time(), origin(), any::<[bool; 3]>()).prop_map(
        |(hold_until_ms, ttl, origin, [replaces_released, is_forgotten, is_sliding])| Kept {
            hold_until_ms,
            ttl_ms: ttl.get().max(1),
            origin,
            replaces_released,
            is_forgotten,
            is_sliding,
        },
    )
}

pub(crate) fn idem() -> impl Strategy<Value = OwnedIdem> {
    let token = || prop::collection::vec(any::<u8>(), 1..=TOKEN_BYTES_MAX);
    let state = prop_oneof![
        Just(IdemState::Pending),
        any::<u64>().prop_map(|until_ms| IdemState::Held { until_ms }),
        kept().prop_map(IdemState::Kept),
        origin().prop_map(IdemState::Released),
        Just(IdemState::Completed),
        Just(IdemState::Aborted)
    ];
    let text = || prop_oneof![Just(Vec::new()), token()];
    (state, token(), token(), bytes(), (text(), text())).prop_map(
        |(state, fingerprint, owner, result, label)| {
            let result = if state == IdemState::Completed {
                result
            } else {
                Vec::new()
            };
            OwnedIdem {
                state,
                fingerprint,
                owner,
                result,
                label: if state.is_pending() {
                    label
                } else {
                    Default::default()
                },
            }
        },
    )
}

/// A record that a transaction may contain.
pub(crate) fn change() -> impl Strategy<Value = Owned> {
    let reason = prop_oneof![Just(DeleteReason::Command), Just(DeleteReason::Evicted)];
    prop_oneof![
        (bytes(), number(), bytes()).prop_map(|(key, deadline, value)| Owned::StringPut {
            key,
            deadline,
            value
        }),
        (reason, bytes()).prop_map(|(reason, key)| Owned::Delete { reason, key }),
        (bytes(), number()).prop_map(|(key, deadline)| Owned::DeadlinePut { key, deadline }),
        (bytes(), number(), prop::collection::vec((bytes(), bytes()), 1..4)).prop_map(
            |(key, deadline, pairs)| {
                let packed =
                    PackedHash::pack(pairs.iter().map(|(field, value)| (&field[..], &value[..]))).unwrap();
                Owned::HashPut {
                    key,
                    deadline,
                    packed,
                }
            }
        ),
        Just(Owned::FlushDb),
        Just(Owned::FlushAll),
        (cause(), time(), prop::option::of(time())).prop_map(|(cause, time, survived)| Owned::Horizon(
            cause.map(|cause| Horizon {
                time,
                cause,
                survived
            })
        )),
        (bytes(), 1..=u64::MAX, idem(), any::<bool>()).prop_map(|(key, deadline, record, is_merged)| {
            Owned::IdempotencyPut {
                key,
                deadline,
                record,
                is_merged,
            }
        }),
    ]
}

pub(crate) fn record() -> impl Strategy<Value = Owned> {
    let reason = prop_oneof![
        Just(EpochReason::Start),
        Just(EpochReason::Promotion),
        Just(EpochReason::Restore)
    ];
    prop_oneof![
        8 => change(),
        2 => prop::collection::vec((any::<u8>(), change()), 1..6).prop_map(Owned::Transaction),
        1 => (epoch(), node(), epoch(), reason, loss())
            .prop_map(|(epoch, node, previous, reason, horizon)| Owned::EpochStart { epoch, node, previous, reason, horizon }),
        1 => Just(Owned::Clock),
    ]
}

pub(crate) fn trailer() -> impl Strategy<Value = SnapshotTrailer> {
    let databases = prop::collection::vec((any::<u8>(), number()), 0..4);
    let history = prop::collection::vec(entry(), 0..4);
    (lsn(), epoch(), any::<u32>(), time(), history, databases).prop_map(
        |(end_lsn, epoch, end_crc, log_time, history, databases)| SnapshotTrailer {
            end_lsn,
            epoch,
            end_crc,
            log_time,
            history,
            databases,
        },
    )
}

fn pending_change() -> impl Strategy<Value = PendingChange> {
    const NAME: &str = "[0-9+-]{1,20}";
    prop_oneof![
        Just(PendingChange::None),
        Just(PendingChange::Resync),
        Just(PendingChange::Ahead),
        Just(PendingChange::FirstCopy),
        NAME.prop_map(|old_log| PendingChange::Install { old_log }),
        (any::<u64>().prop_map(Lsn::new), NAME)
            .prop_map(|(lsn, name)| PendingChange::Rewind(Rewind { lsn, name })),
        time().prop_map(|at| PendingChange::Restore { at }),
    ]
}

pub(crate) fn control() -> impl Strategy<Value = Control> {
    let names = (
        node(),
        cluster(),
        prop_oneof![Just(Role::Primary), Just(Role::Replica), Just(Role::ClusterNode)],
        "\\PC{0,20}",
    );
    let epochs = (epoch(), any::<i64>(), prop::collection::vec(entry(), 0..4));
    // 2^64 − 1 encodes `None`.
    let position = || prop::option::of((0..u64::MAX).prop_map(Lsn::new));
    let nodes = || prop::collection::vec(node(), 0..3);
    (
        names,
        epochs,
        (position(), position(), position()),
        (pending_change(), position()),
        (cause(), time(), prop::collection::vec(cluster(), 0..3)),
        (any::<u8>(), any::<bool>(), nodes(), nodes()),
        prop::option::of((any::<[u8; 16]>(), any::<u64>(), time())),
    )
        .prop_map(
            |(names, epochs, positions, pending, losses, sync, mark)| Control {
                node: names.0,
                cluster: names.1,
                role: names.2,
                primary_address: names.3,
                newest_epoch: epochs.0,
                clock_offset_ms: epochs.1,
                history: epochs.2,
                newest_snapshot: positions.0,
                newest_segment: positions.1,
                clean_end: positions.2,
                pending_change: pending.0,
                committed: pending.1.unwrap_or_default(),
                horizon_due: losses.0,
                expired_until: losses.1,
                ancestors: losses.2,
                sync_replicas: sync.0,
                is_counted: sync.1,
                present_replicas: sync.2,
                replaced_replicas: sync.3,
                boot_mark: mark.map(|(id, uptime_ms, time)| BootMark {
                    boot: BootId(id),
                    uptime_ms,
                    time,
                }),
            },
        )
}

/// One message of each type.
pub(crate) fn messages(
    (node, cluster, epoch): (NodeId, ClusterId, Epoch),
    (address, history, kind): (String, Vec<HelloEpoch>, LinkKind),
    [a, b, c]: [u64; 3],
    (small, crc, time): (u8, u32, UnixMs),
    payload: &[u8],
) -> [Message<'_>; 9] {
    let read_index = c.rotate_left(8);
    let [a, b, c] = [a, b, c].map(Lsn::new);
    let hello = Hello {
        node,
        cluster,
        address: address.clone(),
        kind,
        format: crc,
        history,
        durable: a,
        durable_crc: crc,
        ancestors: vec![cluster; usize::from(small % 3)],
    };
    [
        Message::Hello(hello),
        Message::Continue { lsn: a },
        Message::FullResync {
            reason: address.clone(),
        },
        Message::Snapshot {
            size: a.get(),
            start: b,
        },
        Message::Refuse {
            code: small,
            text: address.repeat(2),
            primary_address: address,
        },
        Message::LogData {
            epoch,
            first: a,
            bytes: payload,
        },
        Message::Heartbeat {
            epoch,
            read_index,
            time,
            sent: a,
        },
        Message::Ack {
            epoch,
            read_index,
            received: a,
            durable: b,
            applied: c,
        },
        Message::Cluster(payload),
    ]
}
