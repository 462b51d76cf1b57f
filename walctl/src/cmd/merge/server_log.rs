//! What a node's INFO says about its log.
//!
//! An unknown field makes each of these answers "no". That refuses a source, or raises the horizon. It could also hide a loss, so
//! [`coverage`](super::coverage) gives no all-clear while such a field is unknown.

use idem_cli::info::Info;
use idem_protocol::{ClusterId, Epoch, Lsn, UnixMs};

pub(super) trait ServerLog {
    /// Whether `cluster` is the id of the node's log, or of a log from which that was restored or repaired.
    fn descends_from(&self, cluster: ClusterId) -> bool;

    /// Whether `cluster` is the id of a present or former shard of the node's deployment.
    fn knows_shard(&self, cluster: ClusterId) -> bool;

    /// Whether the node's log had the records of `epoch` up to `lsn`, as far as its recent epochs show.
    fn has_log_up_to(&self, epoch: Epoch, lsn: Lsn) -> bool;

    /// Some epochs of the node's log, each with the position at which the log has left it, or ends in it.
    fn known_epochs(&self) -> impl Iterator<Item = (Epoch, Lsn)>;

    /// Whether `epoch` is too old for [`ServerLog::has_log_up_to`].
    fn lists_only_epochs_after(&self, epoch: Epoch) -> bool;

    fn is_in_epoch(&self, epoch: Epoch) -> bool;

    /// The time at which the primary started or was promoted, unless its log began then. It knows of no earlier deletion.
    fn primary_since(&self) -> Option<UnixMs>;

    /// Whether the node's last recovery needs no merge: the operator has cleared the horizon since.
    ///
    /// `sync-replicas` proves nothing. The replica may have been promoted by force, or its primary may have served alone.
    fn is_recovery_settled(&self) -> bool;
}

fn epochs(info: &Info) -> &[(Epoch, Lsn)] {
    info.wal_epoch_ends.as_deref().unwrap_or_default()
}

impl ServerLog for Info {
    fn descends_from(&self, cluster: ClusterId) -> bool {
        let is_own = |own: &String| own.starts_with(&cluster.to_string());
        self.master_replid.as_ref().is_some_and(is_own)
            || self.wal_ancestors.iter().flatten().any(|id| *id == cluster)
    }

    fn knows_shard(&self, cluster: ClusterId) -> bool {
        self.wal_shards.iter().flatten().any(|id| *id == cluster)
    }

    fn has_log_up_to(&self, epoch: Epoch, lsn: Lsn) -> bool {
        epochs(self).iter().any(|(own, end)| *own == epoch && *end >= lsn)
    }

    fn known_epochs(&self) -> impl Iterator<Item = (Epoch, Lsn)> {
        let left = self
            .wal_recovery
            .flatten()
            .map(|recovery| (recovery.left_epoch, recovery.lsn));
        epochs(self).iter().copied().chain(left)
    }

    fn lists_only_epochs_after(&self, epoch: Epoch) -> bool {
        epochs(self)
            .first()
            .is_some_and(|(oldest, _)| oldest.number > epoch.number)
    }

    fn is_in_epoch(&self, epoch: Epoch) -> bool {
        epochs(self).last().is_some_and(|(present, _)| *present == epoch)
    }

    fn primary_since(&self) -> Option<UnixMs> {
        self.wal_epoch_time_ms
            .filter(|_| epochs(self).len() > 1)
            .map(UnixMs::new)
    }

    fn is_recovery_settled(&self) -> bool {
        self.idem_horizon_cause == Some(None)
    }
}

/// The fields that the verdict depends on, and that are missing from `info`.
pub(super) fn unknown_fields(info: &Info) -> Vec<String> {
    let is_needed = |name: &String| {
        ["wal_", "idem_horizon_", "idem_last_", "master_replid"]
            .iter()
            .any(|start| name.starts_with(start))
    };
    Vec::from_iter(info.unknown_fields().into_iter().filter(is_needed))
}
