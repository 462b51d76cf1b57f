//! Replaces the log of a cluster node whose start is refused for damage. The old files stay until the copy is complete.

use std::path::Path;
use std::sync::mpsc::channel;
use std::thread::ScopedJoinHandle;
use std::time::{Duration, Instant};

use idem_cluster::failover::Recopy;
use idem_cluster::register::{Topology, Voter as Primary};
use idem_protocol::Lsn;
use idem_protocol::control::Control;
use idem_protocol::repl::LinkKind;
use idem_raft::Event;
use idem_replica::first_copy::{self, Copied};
use idem_replica::follower::{Fence, Follower};
use idem_replica::receiver::Receiver;
use idem_replica::{LinkError, LinkHandle, history};

use super::error::StartError;
use super::peer::Links;
use super::voter::Voter;
use crate::os::clock::wall_time;
use crate::replication::copy_params;

const REPORT_EVERY: Duration = Duration::from_millis(100);
/// A failed copy may have cost the primary much work.
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// The copy needs room beside the old log, and each attempt fills the disk again.
const RETRY_DISK_AFTER: Duration = Duration::from_secs(10);

/// A log whose verdict is ROT or HOLE.
pub(super) struct DamagedLog {
    pub(super) control: Control,
    /// The end of its valid part.
    pub(super) end: Lsn,
    /// The error of a server that cannot copy.
    pub(super) refusal: StartError,
}

/// Blocks until a copy is committed. The next recovery installs it, and moves the old log to `diverged/`.
pub(super) fn run(dir: &Path, log: DamagedLog, voter: &Voter, links: Links<'_>) -> Result<(), StartError> {
    tracing::error!(
        "{}\nThis node stays up instead: it votes, and copies the log of a primary as soon as one exists",
        log.refusal.message
    );
    let (sender, events) = channel();
    let consensus = &voter.consensus;
    consensus.subscribe(Box::new(move |event| drop(sender.send(event))));
    let recopy = Recopy(&log.control);
    let mut topology = Topology::default();
    let mut retry_at = Instant::now();
    let mut last_problem = String::new();
    // The node must go on reporting during the copy. Otherwise the last intact member could not replace a failed primary.
    let failure = std::thread::scope(|scope| {
        let mut attempt: Option<(Fence, LinkHandle, ScopedJoinHandle<'_, _>)> = None;
        loop {
            std::thread::sleep(REPORT_EVERY);
            let mut failure = None;
            for event in events.try_iter() {
                match event {
                    Event::Topology(newer) => topology = newer,
                    Event::Refused(reason) | Event::Conflict(reason) => failure = Some(reason),
                    Event::Status(..) | Event::Gone(_) => {}
                }
            }
            consensus.publish(recopy.status(&topology, wall_time()));
            let source = recopy.source(&topology).filter(|_| failure.is_none());
            if let Some((fence, handle, _)) = &attempt
                && source.is_none_or(|(_, current)| current != *fence)
            {
                handle.stop();
            }
            if failure.is_some() {
                return failure;
            }
            let problem = match (attempt.take_if(|(.., thread)| thread.is_finished()), source) {
                (Some((.., thread)), _) => match thread.join().expect("a panic ends the process") {
                    Ok(()) => return None,
                    Err(error @ (LinkError::Fatal(_) | LinkError::Conflict { .. })) => {
                        return Some(error.to_string());
                    }
                    Err(error) => {
                        let is_disk_error = matches!(error, LinkError::Disk(_));
                        retry_at = Instant::now()
                            + if is_disk_error {
                                RETRY_DISK_AFTER
                            } else {
                                RETRY_AFTER
                            };
                        error.to_string()
                    }
                },
                _ if attempt.is_some() || Instant::now() < retry_at => continue,
                (None, None) => "the register names no other primary".to_owned(),
                (None, Some((primary, fence))) => match LinkHandle::new() {
                    Ok(handle) => {
                        let primary = primary.clone();
                        let link = handle.clone();
                        let end = log.end;
                        let run = move || {
                            copy(dir, recopy, (&primary, fence, link), voter, links)?
                                .commit(recopy.0.newest_epoch, end)
                        };
                        attempt = Some((fence, handle, scope.spawn(run)));
                        continue;
                    }
                    Err(error) => error.to_string(),
                },
            };
            if problem != last_problem {
                last_problem = problem;
                tracing::warn!(
                    "cannot replace the damaged log yet: {last_problem}; the old files are unchanged"
                );
            }
        }
    });
    failure.map_or(Ok(()), |reason| {
        let message = format!(
            "cannot copy the log of a primary: {reason}\n{}",
            log.refusal.message
        );
        Err(StartError {
            message,
            ..log.refusal
        })
    })
}

fn copy(
    dir: &Path,
    recopy: Recopy<'_>,
    (primary, fence, handle): (&Primary, Fence, LinkHandle),
    voter: &Voter,
    links: Links<'_>,
) -> Result<Copied, LinkError> {
    let node = recopy.0.node;
    let dialer = links.dialer.to_peer_port(primary.peer_port, &voter.peers.auth);
    let mut params = copy_params(&primary.address, &dialer, links.options);
    params.cluster_node = Some(node);
    let hello = history::hello(node, LinkKind::Replica, voter.settings.address.to_string(), None);
    let follower = Follower::in_cluster(hello, fence, false, Lsn::ZERO);
    let mut receiver = Receiver::connect(&primary.address, &dialer, follower, handle)?;
    // Without a log, the follower accepts only a full resync.
    receiver.next_step()?;
    recopy.check(receiver.primary())?;
    tracing::info!("copying the primary {}", primary.address);
    first_copy::receive(&mut receiver, dir, params)
}
