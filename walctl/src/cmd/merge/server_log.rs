//! What a node's INFO says about its log.
//!
//! An unknown field makes each of these answers "no". That refuses a source, or raises the horizon. It could also hide a loss, so
//! [`coverage`](super::coverage) gives no all-clear while any field is unknown.

use idem_cli::info::Info;
use idem_protocol::horizon::HorizonCause;
use idem_protocol::{ClusterId, Epoch, Lsn, UnixMs};

pub(super) trait ServerLog {
    /// Whether `cluster` is the id of the node's log, or of a log from which that was restored or repaired.
    fn descends_from(&self, cluster: ClusterId) -> bool;

    /// Whether `cluster` is the id of a present or former shard of the node's deployment.
    fn knows_shard(&self, cluster: ClusterId) -> bool;

    /// Whether the node's log had the records of `epoch` up to `lsn`, as far as its recent epochs show.
    fn has_log_up_to(&self, epoch: Epoch, lsn: Lsn) -> bool;

    /// Whether `epoch` is too old for [`ServerLog::has_log_up_to`].
    fn lists_only_epochs_after(&self, epoch: Epoch) -> bool;

    fn is_in_epoch(&self, epoch: Epoch) -> bool;

    /// The time at which the primary started or was promoted, unless its log began then. It knows of no earlier deletion.
    fn primary_since(&self) -> Option<UnixMs>;

    /// The last command of this process that has destroyed an operation, unless merges have brought back all such keys.
    fn deletion_to_undo(&self) -> Option<(Lsn, UnixMs)>;

    /// The end of the outage that the horizon marks, unless a merge has run since.
    fn outage_without_merge(&self) -> Option<UnixMs>;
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

    fn deletion_to_undo(&self) -> Option<(Lsn, UnixMs)> {
        Some((
            self.wal_last_destruction_lsn??,
            UnixMs::new(self.idem_last_destruction_ms?),
        ))
    }

    fn outage_without_merge(&self) -> Option<UnixMs> {
        use HorizonCause::{Adoption, ForcedFailover, Promotion, Restore};
        let cause = self.idem_horizon_cause.as_ref()?.as_ref()?;
        let is_outage = [Restore, Adoption, ForcedFailover, Promotion]
            .iter()
            .any(|known| known.word() == cause);
        self.idem_horizon_ms
            .filter(|ms| is_outage && self.idem_last_merge_ms < Some(*ms))
            .map(UnixMs::new)
    }
}
