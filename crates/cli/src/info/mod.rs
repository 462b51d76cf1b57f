//! The reply to INFO, with a type for each field.
//!
//! idemctl and walctl base their advice on these fields, and a server of another version may lack some of them. If a missing
//! count were read as 0, status would call that server healthy, and a merge would find no loss. Each field is therefore an
//! `Option`, in which `None` stands for a missing or malformed value, and [`Info::unknown_fields`] names those that the
//! server should have sent.
//!
//! All text is escaped for a terminal.

mod values;

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use idem_protocol::{Address, ClusterId, DeploymentId, Epoch, Lsn};

use self::values::{Parts, Value};
pub use self::values::{Prefix, Recovery, Replica};
use crate::text::Escaped;

/// Declares [`Info`]. A server should send the fields of a group if the group's condition holds.
macro_rules! fields {
    ($(if $is_expected:expr => { $($(#[$doc:meta])* $name:ident: $type:ty,)* })*) => {
        /// The fields have the names of INFO, which `docs/reference/server.md` explains. The inner `None` of a field stands for
        /// the server's `-1` or `none`.
        #[derive(Clone, Debug, Default)]
        #[expect(missing_docs, reason = "the manual of the server explains each field")]
        pub struct Info {
            $($($(#[$doc])* pub $name: Option<$type>,)*)*
            lines: BTreeMap<String, String>,
        }

        impl Info {
            fn from_lines(lines: BTreeMap<String, String>) -> Info {
                Info {
                    $($($name: lines.get(stringify!($name)).and_then(|text| Value::parse(text)),)*)*
                    lines,
                }
            }

            fn unknown_named_fields(&self) -> Vec<String> {
                let mut names = Vec::new();
                $(
                    let is_expected: fn(&Info) -> bool = $is_expected;
                    $(
                        let name = stringify!($name);
                        if self.$name.is_none() && (is_expected(self) || self.lines.contains_key(name)) {
                            names.push(name.to_owned());
                        }
                    )*
                )*
                names
            }
        }
    };
}

fields! {
    if |_| true => {
        server_name: String,
        idemd_version: String,
        run_id: String,
        server_time_usec: u64,
        clock_offset_ms: i64,
        loading: bool,
        role: String,
        cluster_enabled: bool,
        connected_clients: u64,
        maxclients: u64,
        paused_timeout_milliseconds: u64,
        used_memory: u64,
        used_memory_dataset: u64,
        maxmemory: u64,
        disk_available_bytes: u64,
        disk_size_bytes: u64,
        aof_last_write_status: String,
        rdb_last_bgsave_status: String,
        result_disk_full: bool,
        results_in_memory_bytes: u64,
        results_on_disk_bytes: u64,
        damaged_files: u64,
        backup_age_ms: Option<u64>,
        connected_slaves: usize,
        replicas_lack_space: bool,
        replica_copies_refused: Vec<(String, String)>,
        primaryauth_is_set: bool,
        /// The cluster id, padded to 40 digits.
        master_replid: String,
        master_repl_offset: u64,
        idem_acquired: u64,
        idem_replayed: u64,
        idem_pending: u64,
        idem_conflict: u64,
        idem_abandoned: u64,
        idem_records: u64,
        idem_pending_records: u64,
        idem_released_records: u64,
        idem_abandoned_records: u64,
        idem_forgotten_records: u64,
        idem_abandoned_nearest_deadline_ms: u64,
        idem_expired_pending_records: u64,
        idem_destroyed_records: u64,
        idem_last_destruction_ms: u64,
        idem_logged_deletion_ms: u64,
        idem_last_merge_ms: u64,
        idem_horizon_ms: u64,
        idem_horizon_cause: Option<String>,
        idem_horizon_survived_ms: Option<u64>,
        wal_lsn: Lsn,
        wal_synced_lsn: Lsn,
        wal_position: String,
        wal_epoch: u64,
        wal_epoch_time_ms: u64,
        wal_epoch_is_own: bool,
        /// The recent epochs, each with its end. The present one is the last.
        wal_epoch_ends: Vec<(Epoch, Lsn)>,
        wal_promotions: Vec<Epoch>,
        wal_recovery: Option<Recovery>,
        wal_ancestors: Vec<ClusterId>,
        wal_deletions_to_undo: Option<RangeInclusive<Lsn>>,
        wal_write_wait_ms: u64,
        wal_space_wait_ms: u64,
        wal_syncs: u64,
        wal_sync_usec_total: u64,
    }
    if |info| info.has_role("master") && !info.is_cluster_node() => {
        sync_replicas: u64,
        sync_replicas_missing: u64,
        has_had_replica: bool,
        replicaof_is_set: bool,
    }
    if |info| info.has_role("slave") => {
        master_host: String,
        master_port: u16,
        master_link_status: String,
        master_link_refusal: Option<String>,
        master_last_io_seconds_ago: Option<u64>,
        master_sync_in_progress: bool,
        master_is_cluster: bool,
        replica_is_ahead: bool,
        primary_has_other_log: bool,
    }
    if |info| info.master_link_status.as_deref() == Some("down") => {
        master_link_error: String,
    }
    if |info| info.master_link_status.as_deref() == Some("up") && info.wal_lsn > Some(Lsn::ZERO) => {
        replica_lag_ms: u64,
    }
    if |info| info.cluster_state.is_some() || info.cluster_node_id.is_some() => {
        cluster_state: String,
        cluster_node_id: String,
        cluster_epoch: u64,
        cluster_version: u64,
        cluster_health: String,
        cluster_ack_delay_ms: u64,
        cluster_waits_for_member: bool,
        cluster_wrong_clocks: Vec<(String, i64)>,
        cluster_disputed_clocks: Vec<(String, i64)>,
        cluster_former_members: Vec<(String, String)>,
        cluster_rejoin_waits: Vec<(String, u64)>,
    }
    if |info| info.cluster_state.as_deref() == Some("forming") => {
        cluster_listed_nodes: Vec<String>,
        cluster_auto_init: bool,
    }
    if |info| info.has_role("master") && info.loading == Some(false) && info.cluster_state.is_none() => {
        deployment_id: DeploymentId,
    }
    if |info| info.shard_id.is_some() => {
        shard_id: ClusterId,
        shard_slots: u64,
        shard_disk_room_bytes: u64,
    }
    // A server without the option SLIDING reports none of these.
    if |info| info.idem_sliding_records.is_some() => {
        idem_sliding_records: u64,
        idem_abandoned_sliding_records: u64,
        idem_sliding_bytes: u64,
        idem_sliding_limit_bytes: u64,
        /// The server has escaped the name too, so it is escaped twice.
        idem_sliding_largest_name: String,
        idem_sliding_largest_bytes: u64,
    }
    // A server omits each of these if it has no such thing.
    if |_| false => {
        cluster_name: String,
        announced_address: String,
        memory_at_capacity: bool,
        disk_available_inodes: u64,
        disk_total_inodes: u64,
        sync_replicas_stored: u64,
        replicas_caught_up: u64,
        replicas_replaced: u64,
        backups: u64,
        awaits_first_replica: bool,
        replica_is_counted: bool,
        promotion_needs_force: bool,
        tls_cert_expiry_time: u64,
        users_after_restart: String,
        login_rights: String,
        login_has_all_keys: bool,
        shard_memory_room_bytes: u64,
        wal_shards: Vec<ClusterId>,
        /// Version 0.5.0 lacks this field, so `None` is below every reported format.
        wal_format: u64,
    }
}

impl Info {
    /// A later line replaces an earlier one with the same name.
    pub fn parse(reply: impl AsRef<[u8]>) -> Info {
        let escaped = |text: &str| Escaped(text.as_bytes()).to_string();
        let text = String::from_utf8_lossy(reply.as_ref());
        let lines = text.lines().filter_map(|line| line.split_once(':'));
        Info::from_lines(BTreeMap::from_iter(
            lines.map(|(name, value)| (escaped(name), escaped(value))),
        ))
    }

    /// The fields that a server in this state should have sent in a complete reply, and that are missing or malformed.
    pub fn unknown_fields(&self) -> Vec<String> {
        let replicas = (0..self.connected_slaves.unwrap_or(0).min(self.lines.len()))
            .map(|index| format!("slave{index}"));
        let prefixes = self.numbered("idem_prefix");
        let mut names = self.unknown_named_fields();
        names.extend(replicas.filter(|name| self.replica(name).is_none()));
        names.extend(prefixes.filter(|name| self.prefix(name).is_none()));
        names
    }

    /// The text of a field whose name is not fixed, such as an option in the section `Comparison`.
    pub fn text(&self, name: &str) -> Option<&str> {
        self.lines.get(name).map(String::as_str)
    }

    /// The rest of each field name that begins with `start`.
    pub fn names_after(&self, start: &str) -> impl Iterator<Item = &str> {
        self.lines.keys().filter_map(move |name| name.strip_prefix(start))
    }

    /// An option that all data nodes must share, from the section `Comparison`.
    pub fn data_option(&self, name: &str) -> Option<u64> {
        Value::parse(self.text(&format!("data_option_{name}"))?)
    }

    /// Each database that has keys.
    pub fn databases(&self) -> impl Iterator<Item = u8> {
        self.names_after("db").filter_map(|db| db.parse().ok())
    }

    /// The replicas that follow this node.
    pub fn replicas(&self) -> impl Iterator<Item = Replica> {
        self.numbered("slave").filter_map(|name| self.replica(&name))
    }

    /// The entries of the option `key-prefixes`.
    pub fn prefixes(&self) -> impl Iterator<Item = Prefix> {
        self.numbered("idem_prefix").filter_map(|name| self.prefix(&name))
    }

    fn numbered(&self, start: &str) -> impl Iterator<Item = String> {
        let names = (0..).map(move |index| format!("{start}{index}"));
        names.take_while(|name| self.lines.contains_key(name))
    }

    fn replica(&self, name: &str) -> Option<Replica> {
        Replica::parse(&Parts::of(self.text(name)?), self.master_repl_offset?)
    }

    fn prefix(&self, name: &str) -> Option<Prefix> {
        Prefix::parse(&Parts::of(self.text(name)?))
    }

    /// `role` is `master` or `slave`, as in Redis.
    pub fn has_role(&self, role: &str) -> bool {
        self.role.as_deref() == Some(role)
    }

    /// Whether the server is idemd, and not Redis or another program that answers INFO.
    pub fn is_idemd(&self) -> bool {
        self.server_name.as_deref() == Some("idemd")
    }

    /// The role and the figures of a loading server describe an empty log.
    pub fn is_loading(&self) -> bool {
        self.loading == Some(true)
    }

    /// Whether the node belongs to a cluster, and not to a pair.
    pub fn is_cluster_node(&self) -> bool {
        self.cluster_state.is_some()
    }

    /// The server's clock in Unix milliseconds.
    pub fn now_ms(&self) -> Option<u64> {
        Some(self.server_time_usec? / 1000)
    }

    /// The time since `time_ms`, by the server's clock.
    pub fn age_ms(&self, time_ms: u64) -> Option<u64> {
        Some(self.now_ms()?.saturating_sub(time_ms))
    }

    /// The primary that this replica names.
    pub fn primary(&self) -> Option<Address> {
        Some(Address {
            host: self.master_host.clone().filter(|host| host != "?")?,
            port: self.master_port?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_or_malformed_field_is_unknown_and_none_is_known() {
        let info = Info::parse(
            "used_memory:0\r\nmaxmemory:lots\r\nbackup_age_ms:-1\r\nwal_recovery:none\r\nloading:2",
        );
        assert_eq!(
            (info.used_memory, info.maxmemory, info.idem_records),
            (Some(0), None, None)
        );
        assert_eq!(
            (info.backup_age_ms, info.wal_recovery, info.loading),
            (Some(None), Some(None), None)
        );
        let unknown = info.unknown_fields();
        for (name, is_unknown) in [
            ("used_memory", false),
            ("backup_age_ms", false),
            ("maxmemory", true),
            ("idem_records", true),
            ("loading", true),
            ("cluster_epoch", false),
        ] {
            assert_eq!(unknown.contains(&name.to_owned()), is_unknown, "{name}");
        }
    }

    #[test]
    fn one_bad_entry_makes_its_whole_field_unknown() {
        let epochs = |text: &str| Info::parse(format!("wal_epoch_ends:{text}")).wal_epoch_ends;
        let epoch = Epoch {
            number: 3,
            nonce: 0xab,
        };
        assert_eq!(epochs(&format!("{epoch}=64")), Some(vec![(epoch, Lsn::new(64))]));
        assert_eq!(epochs(""), Some(Vec::new()));
        assert_eq!(epochs(&format!("{epoch}=64,4=70")), None);

        let info = Info::parse(
            "connected_slaves:2\nmaster_repl_offset:9\nslave0:ip=a,port=1,state=online,offset=9\nidem_prefix0:name=a:",
        );
        assert!(
            info.unknown_fields()
                .ends_with(&["slave0", "slave1", "idem_prefix0"].map(String::from))
        );
    }
}
