//! The problems of a node's disk, memory and other limits. The thresholds are those of `packaging/monitoring/alerts.yml`.

use idem_protocol::option_limits::{MAX_TTL_MS_MIN, MAXMEMORY_MIN};
use idem_tool_client::survey::Info;

use super::Severity::{Critical, Notice, Warning};
use super::problem::{Kind, Problem, problem};
use crate::output::{duration, size};

const WRITE_WAIT_MS_MAX: u64 = 5000;
const ACK_DELAY_MS_MAX: u64 = 200;
const USED_PERCENT_MAX: u64 = 85;
const CERTIFICATE_MS_MIN: u64 = 14 * 86_400_000;

/// A server that lacks space gives up its old log by itself, so no option frees any.
pub(super) const ADD_SPACE: &str = "Grow the volume, or delete other programs' files. Keep the data directory, and delete no file in it. \
    If the disk has room, the node's log names the error. See \"The disk is full\" in runbook.md.";

/// The problem that `cluster_health` names. `conflict` is also a state.
pub(super) fn of_health(health: &str) -> Option<Problem> {
    let (kind, cause, next) = match health {
        "recovering" => (
            Kind::Recovering,
            "A problem of this node has ended a short time ago.",
            "Wait. Its log names the problem.",
        ),
        "damaged" => (
            Kind::Damaged,
            "The node has found a damaged file, and tries to replace it.",
            "Do not restart it or replace another node meanwhile. If it lasts, it needs `walctl repair DIR --from BACKUP`. See repair.md.",
        ),
        "slow" => (
            Kind::Slow,
            "The primary's syncs are slower than the acks of all other members.",
            "Check its disk. A healthy member becomes the primary.",
        ),
        "full" => (Kind::Full, "The disk has no space for new operations.", ADD_SPACE),
        "stopping" => (
            Kind::Stopping,
            "The node shuts down.",
            "Start it again after its exit.",
        ),
        "unwritable" => (
            Kind::Unwritable,
            "The disk rejects writes.",
            "Check the kernel log and the mount. After a new disk, start with an empty directory.",
        ),
        "stalled" => (
            Kind::Stalled,
            "The disk has not finished a write in time.",
            "Check the kernel log and the volume, and move other writers off this disk.",
        ),
        "unreadable" => (
            Kind::Unreadable,
            "The log is too damaged for a start, and the node waits for a copy from the primary.",
            "Wait, and check its disk. The copy needs a primary, and space beside the old files. If no other node has the data, it needs `walctl repair DIR`. See repair.md.",
        ),
        _ => return None,
    };
    Some(problem(Warning, kind, cause, next))
}

pub(super) fn of_resources(info: &Info) -> Vec<Problem> {
    let wait_ms = info.wal_write_wait_ms.max(info.wal_space_wait_ms);
    let faults = [
        (has_failed(&info.aof_last_write_status) || info.result_disk_full == Some(true)).then_some("full"),
        (wait_ms > Some(WRITE_WAIT_MS_MAX)).then_some("stalled"),
        (info.damaged_files > Some(0)).then_some("damaged"),
    ];
    let mut problems = Vec::from_iter(faults.into_iter().flatten().filter_map(of_health));
    problems.extend(of_capacity(info).or_else(|| of_memory(info)));
    problems.extend(of_admission(info));
    if is_scarce(info.disk_available_bytes, info.disk_size_bytes) {
        let cause = format!("The disk is more than {USED_PERCENT_MAX}% full.");
        problems.push(problem(Notice, Kind::Disk, cause, ADD_SPACE));
    } else if is_scarce(info.disk_available_inodes, info.disk_total_inodes) {
        let cause = format!(
            "The disk uses more than {USED_PERCENT_MAX}% of its inodes, and each new file needs one."
        );
        problems.push(problem(Notice, Kind::Disk, cause, ADD_SPACE));
    }
    if has_failed(&info.rdb_last_bgsave_status) {
        let cause = "The last snapshot has failed, so the log keeps growing.";
        problems.push(problem(
            Warning,
            Kind::Snapshot,
            cause,
            "Fix the cause that the node's log names, and send BGSAVE.",
        ));
    }
    if info.is_serving() && info.cluster_ack_delay_ms > Some(ACK_DELAY_MS_MAX) {
        let cause = format!(
            "A member takes more than {ACK_DELAY_MS_MAX} ms to acknowledge, and every reply waits for it."
        );
        let slow = problem(
            Notice,
            Kind::Slow,
            cause,
            "Check the replicas' disks, and look for packet loss. Fail over only if the primary's link is the cause.",
        );
        problems.push(slow);
    }
    if let Some((expiry_seconds, now_ms)) = info.tls_cert_expiry_time.zip(info.now_ms())
        && expiry_seconds.saturating_mul(1000) < now_ms + CERTIFICATE_MS_MIN
    {
        let cause = "The node's certificate expires within 14 days.";
        problems.push(problem(
            Notice,
            Kind::Certificate,
            cause,
            "Replace the certificate and key files.",
        ));
    }
    problems
}

/// Why the full node at `address` cannot write although its disk has free bytes. `None` if it has few of them.
pub(super) fn other_limit(address: &str, info: &Info) -> Option<String> {
    if is_scarce(info.disk_available_bytes, info.disk_size_bytes) {
        return None;
    }
    let free = size(info.disk_available_bytes?);
    Some(match info.disk_available_inodes {
        Some(inodes) if is_scarce(Some(inodes), info.disk_total_inodes) => {
            format!("{address} has {free} free, but {inodes} free inodes, and each new file needs one.")
        }
        _ => format!("{address} has {free} free, so the cause may be a quota."),
    })
}

fn is_scarce(available: Option<u64>, total: Option<u64>) -> bool {
    available
        .zip(total)
        .is_some_and(|(available, total)| is_almost_full(total.saturating_sub(available), total))
}

fn has_failed(status: &Option<String>) -> bool {
    status.as_deref() == Some("err")
}

fn is_almost_full(used: u64, total: u64) -> bool {
    total > 0 && u128::from(used) * 100 > u128::from(total) * u128::from(USED_PERCENT_MAX)
}

/// A database has a limited number of entries, whatever `maxmemory` allows.
fn of_capacity(info: &Info) -> Option<Problem> {
    (info.memory_at_capacity == Some(true)).then(|| {
        problem(
            if info.is_serving() { Critical } else { Warning },
            Kind::Memory,
            "A database holds as many entries in memory as it can, so BEGIN gets OOM.",
            "Lower result-memory-bytes, or move keys to another database or shard. Deleting records would let operations run twice.",
        )
    })
}

fn of_memory(info: &Info) -> Option<Problem> {
    let (used, limit) = (info.used_memory?, info.maxmemory?);
    let is_tiny = (1..MAXMEMORY_MIN).contains(&limit);
    if !is_tiny && !is_almost_full(used, limit) {
        return None;
    }
    let mut cause = format!(
        "The data uses {} of maxmemory, {}. At that limit, BEGIN gets OOM.",
        size(used),
        size(limit)
    );
    let prefixes = info.prefixes().filter(|prefix| prefix.memory_bytes > 0);
    if let Some(prefix) = prefixes.max_by_key(|prefix| prefix.memory_bytes) {
        cause += &format!(
            " The prefix '{}' uses {}.",
            prefix.name,
            size(prefix.memory_bytes)
        );
    }
    let severity = if (is_tiny || used >= limit) && info.is_serving() {
        Critical
    } else {
        Notice
    };
    Some(problem(
        severity,
        Kind::Memory,
        cause,
        "Raise maxmemory, or raise the container's limit and restart the server. Deleting records would let operations run twice.",
    ))
}

/// The settings that keep clients from a primary. On a replica, they wait for the next failover.
fn of_admission(info: &Info) -> Vec<Problem> {
    let mut problems = Vec::new();
    let severity = if info.is_serving() { Critical } else { Warning };
    if let Some(pause_ms @ 1..) = info.paused_timeout_milliseconds {
        let cause = format!(
            "CLIENT PAUSE holds back all writes for another {}.",
            duration(pause_ms)
        );
        problems.push(problem(
            severity,
            Kind::ClientPause,
            cause,
            "Send CLIENT UNPAUSE, unless a failover tool has set the pause.",
        ));
    }
    if let Some(limit @ 1..) = info.maxclients
        && info.connected_clients >= Some(limit)
    {
        let cause = format!("All {limit} connections are taken, so the node admits only operators.");
        problems.push(problem(
            severity,
            Kind::Maxclients,
            cause,
            "Close idle clients with CLIENT KILL, or raise maxclients with CONFIG SET.",
        ));
    }
    if let Some(ttl_ms @ 1..MAX_TTL_MS_MIN) = info.data_option("idem-max-ttl-ms") {
        let cause = format!("BEGIN gets an error for every TTL above {ttl_ms} milliseconds.");
        problems.push(problem(
            severity,
            Kind::Ttl,
            cause,
            "Raise idem-max-ttl-ms with CONFIG SET. A day is 86400000.",
        ));
    }
    problems
}
