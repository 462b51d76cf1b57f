//! Compares two logs by their epoch histories.
//!
//! Only one primary writes in an epoch, and each epoch has a random nonce. Two logs that share an epoch are therefore
//! identical up to the point where the first of them leaves that epoch.

use idem_protocol::repl::{Hello, HelloEpoch, LinkKind};
use idem_protocol::wal::FORMAT_VERSION;
use idem_protocol::{ClusterId, Epoch, Lsn, NodeId};
use idem_wal::batch::Batch;
use idem_wal::recovery::may_have_client_records;

/// The relation of a replica's log to the primary's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Relation {
    /// The replica has no log.
    Empty,
    /// The cluster ids differ.
    OtherCluster,
    /// The primary's history lacks the replica's newest epoch.
    UnknownEpoch,
    /// The replica has records of a shared epoch beyond this lsn, and the primary does not.
    Ahead(Lsn),
    /// The replica can continue at its end.
    Prefix,
}

/// Classifies `replica`'s log.
pub fn compare(replica: &Hello, primary: &Hello) -> Relation {
    let Some(newest) = replica.history.last() else {
        return Relation::Empty;
    };
    if replica.cluster != primary.cluster {
        return Relation::OtherCluster;
    }
    match epoch_end(primary, newest) {
        None => Relation::UnknownEpoch,
        Some(end) if replica.durable > end => Relation::Ahead(end),
        Some(_) => Relation::Prefix,
    }
}

/// The end of the records that both logs of one cluster share, or `None` if their histories share no epoch.
pub fn common_prefix(replica: &Hello, primary: &Hello) -> Option<Lsn> {
    replica.history.iter().rev().find_map(|epoch| {
        let on_primary = epoch_end(primary, epoch)?;
        let on_replica = epoch_end(replica, epoch)?;
        Some(on_primary.min(on_replica))
    })
}

/// Whether the primary's log has left the last epoch that both logs have by a [recovery](HelloEpoch::is_recovery).
///
/// The nonce identifies an epoch, so the cluster ids may differ, as they do after a restore. That epoch must then be the replica's
/// newest one, or the restore has chosen an old state. With one id, the replica may have followed a replaced primary that restarted.
pub fn is_recovered_from(replica: &Hello, primary: &Hello) -> bool {
    let is_shared = |epoch: &HelloEpoch| replica.history.contains(epoch);
    let last_shared = primary.history.iter().rposition(is_shared);
    let Some([shared, next, ..]) = last_shared.map(|index| &primary.history[index..]) else {
        return false;
    };
    next.is_recovery && (replica.cluster == primary.cluster || replica.history.last() == Some(shared))
}

/// Fails if the primary lacks any of the replica's records below `committed`.
pub fn check_committed(replica: &Hello, primary: &Hello, committed: Lsn) -> Result<(), crate::LinkError> {
    // Histories are bounded. Without a common epoch, only two whole histories prove that the logs differ.
    let is_whole = |log: &Hello| {
        log.history
            .first()
            .is_some_and(|oldest| oldest.first_lsn == Lsn::ZERO)
    };
    let shared = match common_prefix(replica, primary) {
        Some(shared) => shared,
        None if is_whole(replica) && is_whole(primary) => Lsn::ZERO,
        None => return Ok(()),
    };
    if shared < committed {
        return Err(crate::LinkError::Conflict { shared, committed });
    }
    Ok(())
}

/// Whether the primary may have dropped the replica's newest epoch from its bounded history.
pub(crate) fn is_before_history(replica: &Hello, primary: &Hello) -> bool {
    primary.history.first().is_some_and(|oldest| {
        oldest.first_lsn > Lsn::ZERO && oldest.epoch.number > newest_epoch(replica).number
    })
}

/// The end of an epoch's records in `log`, if its history has that epoch.
fn epoch_end(log: &Hello, epoch: &HelloEpoch) -> Option<Lsn> {
    let index = log.history.iter().position(|entry| entry == epoch)?;
    Some(
        log.history
            .get(index + 1)
            .map_or(log.durable, |next| next.first_lsn),
    )
}

/// The newest epoch of a log.
pub fn newest_epoch(hello: &Hello) -> Epoch {
    hello.history.last().map_or(Epoch::default(), |entry| entry.epoch)
}

/// Whether a log [may have a record besides EpochStart](may_have_client_records).
pub fn has_client_records(hello: &Hello) -> bool {
    may_have_client_records(hello.durable, hello.history.len())
}

/// Whether the replica's log has only ordinary starts after the common part of both logs, and the primary's has a recovery there.
pub fn has_missed_only_a_recovery(replica: &Hello, primary: &Hello) -> bool {
    let Some(shared) = common_prefix(replica, primary) else {
        return false;
    };
    let later = |log: &Hello| {
        Vec::from_iter(
            log.history
                .iter()
                .filter(|epoch| epoch.first_lsn >= shared)
                .copied(),
        )
    };
    let has_recovery = |log| later(log).iter().any(|epoch| epoch.is_recovery);
    let own_bytes = Lsn::new(replica.durable.bytes_since(shared));
    has_recovery(primary)
        && !has_recovery(replica)
        && !may_have_client_records(own_bytes, later(replica).len())
}

/// The hello of a node with `log`, or without a log. An `address` of the form `:PORT` lets the primary add the host.
pub fn hello(node: NodeId, kind: LinkKind, address: String, log: Option<(ClusterId, &Batch)>) -> Hello {
    let batch = log.map(|(_, batch)| batch);
    let history = batch.map_or(&[][..], Batch::history).iter();
    Hello {
        node,
        cluster: log.map(|(cluster, _)| cluster).unwrap_or_default(),
        address,
        kind,
        format: FORMAT_VERSION,
        history: history.map(HelloEpoch::from).collect(),
        durable: batch.map_or(Lsn::ZERO, Batch::appended),
        durable_crc: batch.map_or(0, Batch::last_record_crc),
        ancestors: batch.map_or(Vec::new(), |batch| batch.ancestors().to_vec()),
    }
}
