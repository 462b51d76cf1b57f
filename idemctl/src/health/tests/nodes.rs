//! Builds the status of up to three imaginary nodes.

use idem_tool_client::deployment::Connection;
use idem_tool_client::survey::{Answer, Failure, FailureKind, Info, Survey, Voter};

use crate::health::Status;
use crate::suggest::Commands;

/// A healthy node. It has the fields of both roles.
pub(super) const SERVER: &str = "server_name:idemd idemd_version:0.4.0 server_time_usec:1800000000000000 clock_offset_ms:0 loading:0 \
    cluster_enabled:0 connected_clients:3 maxclients:10000 paused_timeout_milliseconds:0 used_memory:734003200 \
    used_memory_dataset:700000000 maxmemory:3221225472 disk_available_bytes:64424509440 disk_size_bytes:107374182400 \
    aof_last_write_status:ok rdb_last_bgsave_status:ok result_disk_full:0 results_in_memory_bytes:0 results_on_disk_bytes:0 \
    damaged_files:0 backup_age_ms:-1 connected_slaves:0 replicas_lack_space:0 replica_copies_refused: primaryauth_is_set:0 \
    master_replid:1 master_repl_offset:9000 idem_acquired:0 idem_replayed:0 idem_pending:0 idem_conflict:0 idem_abandoned:0 \
    idem_records:1200 idem_pending_records:52 idem_released_records:0 idem_abandoned_records:0 idem_forgotten_records:0 \
    idem_abandoned_nearest_deadline_ms:0 idem_expired_pending_records:0 idem_destroyed_records:0 idem_last_destruction_ms:0 \
    idem_last_merge_ms:0 idem_horizon_ms:0 idem_horizon_cause:none idem_horizon_survived_ms:-1 wal_lsn:9000 wal_synced_lsn:9000 \
    wal_position:1/a/9000 wal_epoch:1 wal_epoch_time_ms:0 wal_epoch_is_own:0 wal_epoch_ends: wal_promotions: wal_recovery:none \
    wal_ancestors: wal_deletions_to_undo:none idem_logged_deletion_ms:0 deployment_id:0123456789abcdef0123456789abcdef wal_write_wait_ms:0 wal_space_wait_ms:0 wal_syncs:0 wal_sync_usec_total:0 \
    sync_replicas:0 sync_replicas_missing:0 has_had_replica:1 replicaof_is_set:0 role:slave master_host:? master_port:0 \
    master_link_status:unused master_link_refusal:none master_last_io_seconds_ago:0 master_sync_in_progress:0 \
    master_is_cluster:0 replica_is_ahead:0 primary_has_other_log:0 replica_lag_ms:0";
pub(super) const CLUSTER: &str = "cluster_name:payments cluster_state:ok cluster_health:ok cluster_epoch:3 cluster_version:7 \
    cluster_ack_delay_ms:1 cluster_waits_for_member:0 cluster_wrong_clocks: cluster_disputed_clocks: cluster_former_members: \
    cluster_rejoin_waits: cluster_listed_nodes: cluster_auto_init:1";
pub(super) const PRIMARY: &str = "role:master slave0:ip=b,port=1,state=online,offset=9000,lag=0 \
    slave1:ip=c,port=1,state=online,offset=6952,lag=0";
pub(super) const WITHOUT_C: &str = "role:master slave0:ip=b,port=1,state=online,offset=9000,lag=0";
pub(super) const REPLICA: &str = "master_host:a master_port:1";
/// A log that has left epoch 1 at lsn 500, and has only the record of a start since.
pub(super) const RESTARTED: &str = "wal_epoch_ends:1/a=500,2/b=565";
pub(super) const AHEAD: &str = "master_host:a master_port:1 master_link_error:ahead master_link_refusal:ahead replica_is_ahead:1 wal_epoch_ends:1/a=900";
pub(super) const DELETED: &str = "idem_destroyed_records:20 idem_last_destruction_ms:1799999700000";
/// Neither the cluster nor idemctl hears the node.
pub(super) const DOWN: &str = "down";
/// Only idemctl does not hear it.
pub(super) const HIDDEN: &str = "hidden";

/// The nodes a, b and c. Each has INFO fields, separated by spaces. `~` in a value is a space, and `-name` removes a field.
pub(super) fn status(base: &str, nodes: &[&str]) -> Status {
    let names = ["a", "b", "c"].into_iter().zip(nodes);
    let info = |name, fields| {
        let node_id = if base.is_empty() {
            String::new()
        } else {
            format!("cluster_node_id:{name}")
        };
        let text = format!("{SERVER} {base} run_id:{name} {node_id} {fields}");
        let is_kept = |field: &&str| {
            let name = field.split(':').next().unwrap_or_default();
            !text
                .split(' ')
                .any(|removal| removal.strip_prefix('-') == Some(name))
        };
        Info::parse(
            &Vec::from_iter(text.split(' ').filter(is_kept))
                .join("\n")
                .replace('~', " "),
        )
    };
    let voters = names
        .clone()
        .filter(|(_, fields)| !base.is_empty() && !fields.contains("state:removed"))
        .map(|(name, fields)| Voter {
            id: name.to_owned(),
            address: format!("{name}:1"),
            is_witness: fields.contains("witness"),
            is_down: *fields == DOWN,
            health: info(name, fields).cluster_health.clone().unwrap_or_default(),
        });
    let voters: Vec<Voter> = voters.collect();
    let failure = |kind, text: &str| {
        Err(Failure {
            kind,
            text: text.to_owned(),
        })
    };
    let answers = names.map(|(name, fields)| Answer {
        address: format!("{name}:1"),
        info: match *fields {
            DOWN => failure(FailureKind::Down, "Connection refused (os error 111)"),
            HIDDEN => failure(FailureKind::TimedOut, "no reply in time"),
            _ => Ok(info(name, fields)),
        },
        voters: voters.clone(),
    });
    let survey = Survey::new(answers.collect());
    let mut flags = Connection::default();
    flags.connect.user = Some("operator".to_owned());
    Status::of(
        &survey,
        Commands::new(&["a:1".to_owned()], &flags).with_rights_in(&survey),
    )
}
