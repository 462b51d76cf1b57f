//! The rules that find problems. Each problem has a cause and a next step.
//!
//! The thresholds are those of `packaging/monitoring/alerts.yml`.

use serde::{Serialize, Serializer};

use crate::output::{counted, duration, shell_word, size};
use crate::survey::{Info, Node, Replica, Survey};
use Severity::{Critical, Notice, Warning};

/// An abandoned operation with less time left is critical.
const TIME_LEFT_MS_MIN: u64 = 3_600_000;
const WRITE_WAIT_MS_MAX: u64 = 5000;
const LAG_MS_MAX: u64 = 5000;
const ACK_DELAY_MS_MAX: u64 = 200;
const USED_PERCENT_MAX: u64 = 85;
const CERTIFICATE_MS_MIN: u64 = 14 * 86_400_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Severity {
    /// The deployment is healthy, but the operator should know.
    Notice,
    Warning,
    /// Clients get errors, or an operation may soon run twice.
    Critical,
}

impl Severity {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Notice => "notice",
            Warning => "warning",
            Critical => "critical",
        }
    }
}

impl Serialize for Severity {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.name())
    }
}

#[derive(Clone, Debug, Serialize)]
pub(crate) struct Problem {
    pub(crate) severity: Severity,
    /// One stable word. For a cluster node, it is the `cluster_state` or `cluster_health` of INFO.
    pub(crate) kind: &'static str,
    /// The nodes that have the problem. Empty for a problem of the whole deployment.
    pub(crate) nodes: Vec<String>,
    pub(crate) cause: String,
    pub(crate) next: String,
    /// Commands to copy.
    pub(crate) commands: Vec<String>,
}

pub(super) fn problem(
    severity: Severity,
    kind: &'static str,
    cause: impl Into<String>,
    next: &str,
) -> Problem {
    Problem {
        severity,
        kind,
        nodes: Vec::new(),
        cause: cause.into(),
        next: next.to_owned(),
        commands: Vec::new(),
    }
}

impl Problem {
    fn with_command(mut self, command: String) -> Problem {
        self.commands.push(command);
        self
    }
}

/// All problems, the most severe first. Nodes with the same problem share an entry.
pub(super) fn find(survey: &Survey, arguments: &str) -> Vec<Problem> {
    let mut problems = of_deployment(survey, arguments);
    for node in &survey.nodes {
        for mut new in of_node(node, survey, arguments) {
            let is_same = |old: &&mut Problem| {
                (old.kind, &old.cause, &old.commands) == (new.kind, &new.cause, &new.commands)
            };
            match problems.iter_mut().find(is_same) {
                Some(old) => old.nodes.push(node.address.clone()),
                None => {
                    new.nodes.push(node.address.clone());
                    problems.push(new);
                }
            }
        }
    }
    problems.sort_by_key(|problem| std::cmp::Reverse(problem.severity));
    problems
}

fn of_deployment(survey: &Survey, arguments: &str) -> Vec<Problem> {
    let mut problems = match &survey.primaries()[..] {
        [(_, primary)] => {
            let mut problems = of_operations(primary, arguments);
            problems.extend(
                primary
                    .replicas()
                    .filter_map(|replica| of_other_replica(replica, survey)),
            );
            problems
        }
        [] => {
            let next = if survey.cluster.is_some() {
                "Fix the problems of the nodes. A primary needs a majority of the voters, including a member."
            } else {
                "Start the primary, or wait until it has loaded. If it is lost for good, promote a replica with REPLICAOF NO ONE."
            };
            vec![problem(
                Critical,
                "no-primary",
                "No node acts as the primary, so clients cannot begin or complete operations.",
                next,
            )]
        }
        several => {
            let addresses: Vec<&str> = several.iter().map(|(node, _)| &*node.address).collect();
            let cause = format!(
                "{} are all primaries, so an operation can run on each.",
                addresses.join(" and ")
            );
            let next = "Check that ADDR names one deployment. If it does, stop the old primary, and see \"After a failure\" in replication.md.";
            vec![problem(Critical, "several-primaries", cause, next)]
        }
    };
    if (1..3).contains(&survey.voters.len()) {
        let cause = format!(
            "The cluster has {}, so it survives no failure.",
            counted(survey.voters.len() as u64, "voter")
        );
        let few = problem(
            Warning,
            "few-voters",
            cause,
            "Start a node with an empty directory, and add it.",
        );
        problems.push(few.with_command(format!("idemctl nodes add {arguments} HOST:PORT")));
    }
    problems
}

/// The problem of a replica that only the primary knows.
fn of_other_replica(replica: Replica, survey: &Survey) -> Option<Problem> {
    let is_surveyed = survey.nodes.iter().any(|node| node.address == replica.address);
    (!is_surveyed && !replica.is_copying && replica.silent_ms > LAG_MS_MAX).then(|| {
        let cause = format!(
            "The primary has not heard this replica for {}.",
            duration(replica.silent_ms)
        );
        let silent = problem(
            Warning,
            "silent",
            cause,
            "Check its process and its network, and do not promote it meanwhile.",
        );
        Problem {
            nodes: vec![replica.address],
            ..silent
        }
    })
}

fn of_operations(primary: &Info, arguments: &str) -> Vec<Problem> {
    let mut problems = Vec::new();
    let (abandoned, expired) = (
        primary.number("idem_abandoned_records"),
        primary.number("idem_expired_pending_records"),
    );
    if abandoned > 0 {
        let left_ms = primary
            .number("idem_abandoned_nearest_deadline_ms")
            .saturating_sub(primary.now_ms());
        let cause = format!(
            "The hold of {} has ended without a result. The first one expires in {}, and can then run again.",
            counted(abandoned, "operation"),
            duration(left_ms)
        );
        let next = "Ask the other system whether each one took effect, and resolve it. `--keep 1d` instead of `--ask` gains time.";
        let severity = if left_ms < TIME_LEFT_MS_MIN {
            Critical
        } else {
            Warning
        };
        problems.push(
            problem(severity, "abandoned", cause, next)
                .with_command(format!("idemctl pending {arguments} --abandoned"))
                .with_command(format!(
                    "idemctl resolve {arguments} --prefix PREFIX --ask PROGRAM --dry-run"
                )),
        );
    }
    if expired > 0 {
        let cause = format!(
            "{} expired without a result since the primary's start.",
            counted(expired, "operation")
        );
        problems.push(problem(
            Notice,
            "expired",
            cause,
            "Find the keys with \"has expired\" in the primary's log, and check them for duplicates.",
        ));
    }
    problems
}

fn of_node(node: &Node, survey: &Survey, arguments: &str) -> Vec<Problem> {
    let reported = node
        .voter
        .as_ref()
        .filter(|voter| !voter.is_down)
        .map(|voter| &*voter.health);
    let info = match &node.info {
        Ok(info) => info,
        Err(reason) if reported.is_some() => {
            let cause = format!("The cluster hears this node, but idemctl does not: {reason}.");
            return vec![problem(
                Warning,
                "unreachable",
                cause,
                "Check the firewall, the certificate and the users of this node.",
            )];
        }
        Err(reason) => {
            let next = if survey.cluster.is_some() {
                "Start the node, or check its network. If its disk is lost, start it with an empty directory."
            } else {
                "Start the server, or check its network. Its log says why it has stopped."
            };
            return vec![problem(
                Warning,
                "down",
                format!("The node does not answer: {reason}."),
                next,
            )];
        }
    };
    if info.is_loading() {
        // Only the other nodes know the health of a node that has no log open.
        let loading = || {
            problem(
                Warning,
                "loading",
                "The node is loading its log, or waits for a copy.",
                "Wait. Its log shows the progress.",
            )
        };
        return vec![
            reported
                .filter(|health| *health == "unreadable")
                .and_then(of_health)
                .unwrap_or_else(loading),
        ];
    }
    if let Some(name) = info
        .get("cluster_name")
        .filter(|name| Some(*name) != survey.cluster.as_deref())
    {
        let cause = format!("The node belongs to the cluster {name}.");
        return vec![problem(
            Warning,
            "foreign",
            cause,
            "Check ADDR, and the node's cluster-name.",
        )];
    }
    let mut problems = Vec::from_iter(of_state(node, info, arguments));
    problems.extend(info.get("cluster_health").and_then(of_health));
    problems.extend(of_link(info));
    for problem in of_resources(info, arguments) {
        if !problems.iter().any(|known| known.kind == problem.kind) {
            problems.push(problem);
        }
    }
    // Clients notice a disk problem only on the primary.
    for problem in problems
        .iter_mut()
        .filter(|problem| ["full", "stalled", "unwritable"].contains(&problem.kind))
    {
        problem.severity = if info.is_serving() { Critical } else { Warning };
    }
    problems
}

/// The problem that `cluster_state` names.
fn of_state(node: &Node, info: &Info, arguments: &str) -> Option<Problem> {
    let address = shell_word(&node.address);
    Some(match info.get("cluster_state")? {
        "forming" => problem(
            Warning,
            "forming",
            "A listed node is missing or has another list, or the cluster has not added this node.",
            "Start all nodes with the same cluster-nodes and cluster-name, and check their peer ports. A node at a new address needs `idemctl nodes add`.",
        ),
        "electing" if info.is("cluster_waits_for_member", "1") => problem(
            Critical,
            "electing",
            "This member has restarted, and no other member has proven that its log is complete.",
            "Start another member. Force a failover only if all others are lost for good: it loses writes if this directory is an old copy.",
        )
        .with_command(format!("idemctl failover {arguments} --force --to {address}")),
        "electing" => problem(
            Warning,
            "electing",
            "The node sees no primary.",
            "Bring back a majority of the nodes, including a member. If they run, check their peer ports, and their logs for a wrong secret or TLS errors.",
        ),
        "noreplicas" => problem(Warning, "noreplicas", "The primary reaches too few members, so it answers NOREPLICAS.", "Bring back another data node, or its network."),
        "paused" => problem(Warning, "paused", "The primary is in a switchover, and commands wait.", "Wait. A switchover ends within seconds."),
        "syncing" => {
            let link = info.get("master_link_error").map(|error| format!(" Its link is down: {error}."));
            let cause = format!("The node is copying or catching up.{}", link.unwrap_or_default());
            problem(Warning, "syncing", cause, "Wait, and stop no other node meanwhile.")
                .with_command(format!("idemctl status {arguments} --wait --nodes-only"))
        }
        "conflict" => problem(
            Critical,
            "conflict",
            "The cluster's history lacks committed records of this node, so operations may run twice.",
            "Stop the applications, keep every directory, and follow \"A node reports conflict\" in runbook.md.",
        ),
        "removed" => problem(Warning, "removed", "The cluster has removed this node.", "Stop it. It can return only with an empty directory."),
        _ => return None,
    })
}

/// The problem that `cluster_health` names. `conflict` is also a state.
fn of_health(health: &str) -> Option<Problem> {
    let (kind, cause, next) = match health {
        "recovering" => (
            "recovering",
            "A problem of this node has ended less than ten seconds ago.",
            "Wait. Its log names the problem.",
        ),
        "damaged" => (
            "damaged",
            "The node has found a damaged file, and replaces it.",
            "Do not restart it meanwhile. Check its disk, and begin a new archive.",
        ),
        "full" => (
            "full",
            "The disk lacks space for new operations.",
            "Add space or lower wal-keep-bytes. Never delete files in the data directory.",
        ),
        "stopping" => (
            "stopping",
            "The node shuts down.",
            "Start it again after its exit.",
        ),
        "unwritable" => (
            "unwritable",
            "The disk rejects writes.",
            "Check the kernel log and the mount. After a new disk, start with an empty directory.",
        ),
        "stalled" => (
            "stalled",
            "The disk has not finished a write in time.",
            "Check the kernel log and the volume, and move other writers off this disk.",
        ),
        "unreadable" => (
            "unreadable",
            "The log is too damaged for a start, and the node waits for a copy from the primary.",
            "Wait, and check its disk. The copy needs a primary, and space beside the old files.",
        ),
        _ => return None,
    };
    Some(problem(Warning, kind, cause, next))
}

/// The problem of a replica that is not a voter.
fn of_link(info: &Info) -> Option<Problem> {
    let (primary, lag_ms) = (info.upstream()?, info.number("replica_lag_ms"));
    if let Some(error) = info.get("master_link_error") {
        let cause = format!("The replica does not follow {primary}: {error}.");
        return Some(problem(
            Warning,
            "disconnected",
            cause,
            "Fix that cause. The replica reconnects by itself.",
        ));
    }
    let cause = format!("The replica's data is {} old.", duration(lag_ms));
    (lag_ms > LAG_MS_MAX).then(|| {
        problem(
            Warning,
            "lagging",
            cause,
            "Check its disk and its network, and do not promote it meanwhile.",
        )
    })
}

fn of_resources(info: &Info, arguments: &str) -> Vec<Problem> {
    let faults = [
        (
            "full",
            info.is("aof_last_write_status", "err") || info.is("result_disk_full", "1"),
        ),
        ("stalled", info.number("wal_write_wait_ms") > WRITE_WAIT_MS_MAX),
        ("damaged", info.number("damaged_files") > 0),
    ];
    let mut problems: Vec<Problem> = faults
        .into_iter()
        .filter(|(_, has)| *has)
        .filter_map(|(kind, _)| of_health(kind))
        .collect();
    let is_almost_full = |used: u64, total: u64| total > 0 && used / USED_PERCENT_MAX > total / 100;
    let (used, limit) = (info.number("used_memory"), info.number("maxmemory"));
    if is_almost_full(used, limit) {
        let cause = format!(
            "The data uses {} of maxmemory, {}. At that limit, BEGIN gets OOM.",
            size(used),
            size(limit)
        );
        let severity = if used >= limit && info.is_serving() {
            Critical
        } else {
            Notice
        };
        problems.push(problem(
            severity,
            "memory",
            cause,
            "Raise maxmemory with CONFIG SET. Deleting records would let operations run twice.",
        ));
    }
    let (available, total) = (
        info.number("disk_available_bytes"),
        info.number("disk_size_bytes"),
    );
    if is_almost_full(total.saturating_sub(available), total) {
        let cause = format!("The disk is more than {USED_PERCENT_MAX}% full.");
        problems.push(problem(
            Notice,
            "disk",
            cause,
            "Add space or lower wal-keep-bytes.",
        ));
    }
    if info.is("rdb_last_bgsave_status", "err") {
        let cause = "The last snapshot has failed, so the log keeps growing.";
        problems.push(problem(
            Warning,
            "snapshot",
            cause,
            "Fix the cause that the node's log names, and send BGSAVE.",
        ));
    }
    if info.is_serving() && info.number("cluster_ack_delay_ms") > ACK_DELAY_MS_MAX {
        let cause = format!(
            "A member takes more than {ACK_DELAY_MS_MAX} ms to acknowledge, and every reply waits for it."
        );
        let slow = problem(
            Notice,
            "slow",
            cause,
            "Look for packet loss and slow disks. Fail over if the primary's link is the cause.",
        );
        problems.push(slow.with_command(format!("idemctl failover {arguments}")));
    }
    let expiry_ms = info.number("tls_cert_expiry_time").saturating_mul(1000);
    if expiry_ms > 0 && expiry_ms < info.now_ms() + CERTIFICATE_MS_MIN {
        let cause = "The node's certificate expires within 14 days.";
        problems.push(problem(
            Notice,
            "certificate",
            cause,
            "Replace the certificate and key files, and send SIGHUP.",
        ));
    }
    problems
}
