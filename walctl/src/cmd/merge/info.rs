//! What a node's INFO says about its clock and its log.

use std::collections::HashMap;
use std::str::FromStr;

use idem_protocol::idem::merge::Shift;
use idem_protocol::{ClusterId, Epoch, Lsn, UnixMs};

#[derive(Clone, Default)]
pub(super) struct Info(HashMap<String, String>);

impl Info {
    pub(super) fn parse(reply: &[u8]) -> Info {
        let text = String::from_utf8_lossy(reply);
        let fields = text.lines().filter_map(|line| line.split_once(':'));
        Info(HashMap::from_iter(
            fields.map(|(name, value)| (name.to_owned(), value.to_owned())),
        ))
    }

    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    /// The value -1, which stands for none, is no unsigned number.
    fn number<T: FromStr>(&self, name: &str) -> Option<T> {
        self.get(name)?.parse().ok()
    }

    /// The node's clock minus its system clock.
    pub(super) fn clock_offset_ms(&self) -> i64 {
        self.number("clock_offset_ms").unwrap_or(0)
    }

    /// Converts times from a clock with the offset `source_offset_ms` to this node's clock.
    pub(super) fn shift_from(&self, source_offset_ms: Option<i64>) -> Shift {
        let difference_ms =
            source_offset_ms.map_or(0, |source| self.clock_offset_ms().saturating_sub(source));
        // Offsets vary by the network's delay. Whole seconds keep that noise out of the deadlines, so a second merge offers the same.
        let seconds = difference_ms.saturating_add(500).div_euclid(1000);
        Shift {
            ahead_ms: seconds.saturating_mul(1000),
        }
    }

    /// Whether `cluster` is the id of the node's log, or of a log from which that was restored or repaired.
    pub(super) fn descends_from(&self, cluster: ClusterId) -> bool {
        let id = cluster.to_string();
        self.get("master_replid").is_some_and(|own| own.starts_with(&id)) || self.lists("wal_ancestors", &id)
    }

    /// Whether `cluster` is the id of a present or former shard of the node's deployment.
    pub(super) fn knows_shard(&self, cluster: ClusterId) -> bool {
        self.lists("wal_shards", &cluster.to_string())
    }

    fn lists(&self, name: &str, id: &str) -> bool {
        self.get(name)
            .is_some_and(|ids| ids.split(',').any(|listed| listed == id))
    }

    /// The node's recent epochs as `number/nonce`, each with its end. The present one is the last.
    fn epochs(&self) -> impl DoubleEndedIterator<Item = (&str, &str)> {
        let entries = self.get("wal_epoch_ends").unwrap_or_default().split(',');
        entries.filter_map(|entry| entry.split_once('='))
    }

    /// Whether the node's log had the records of `epoch` up to `lsn`, as far as its recent epochs show.
    pub(super) fn has_log_up_to(&self, epoch: Epoch, lsn: Lsn) -> bool {
        let epoch = epoch.to_string();
        self.epochs()
            .any(|(name, end)| name == epoch && end.parse().is_ok_and(|end| Lsn::new(end) >= lsn))
    }

    /// Whether `epoch` is too old for [`Info::has_log_up_to`].
    pub(super) fn lists_only_epochs_after(&self, epoch: Epoch) -> bool {
        let oldest = self
            .epochs()
            .next()
            .and_then(|(name, _)| name.split_once('/')?.0.parse::<u64>().ok());
        oldest.is_some_and(|oldest| oldest > epoch.number)
    }

    pub(super) fn is_in_epoch(&self, epoch: Epoch) -> bool {
        self.epochs()
            .next_back()
            .is_some_and(|(name, _)| name == epoch.to_string())
    }

    /// The time at which the primary started or was promoted, unless its log began then. It knows of no earlier deletion.
    pub(super) fn primary_since(&self) -> Option<UnixMs> {
        let has_earlier_epoch = self.epochs().nth(1).is_some();
        self.number("wal_epoch_time_ms")
            .filter(|_| has_earlier_epoch)
            .map(UnixMs::new)
    }

    /// Whether a command of this process has destroyed an operation at or after `lsn`.
    pub(super) fn has_destroyed_after(&self, lsn: Lsn) -> bool {
        self.number("wal_last_destruction_lsn")
            .is_some_and(|last| Lsn::new(last) >= lsn)
    }

    /// The time at which a command of this process has last destroyed an operation.
    pub(super) fn last_destruction(&self) -> Option<UnixMs> {
        self.number("idem_last_destruction_ms")
            .filter(|ms| *ms > 0)
            .map(UnixMs::new)
    }

    /// The epoch, as `number/nonce`, that the last restore, repair, promotion or forced failover has ended.
    pub(super) fn recovered_epoch(&self) -> Option<&str> {
        self.get("wal_recovered_epoch")
            .filter(|epoch| !epoch.starts_with("0/"))
    }

    pub(super) fn is_shard(&self) -> bool {
        self.get("wal_shards").is_some()
    }
}
