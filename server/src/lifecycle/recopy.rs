//! Replaces the log of a cluster node whose start is refused for damage. The old files stay until the copy is complete.

use std::path::Path;
use std::sync::mpsc::channel;
use std::time::{Duration, Instant};

use idem_cluster::Event;
use idem_cluster::failover::Recopy;
use idem_cluster::register::{Topology, Voter as Primary};
use idem_protocol::Lsn;
use idem_protocol::control::Control;
use idem_protocol::repl::LinkKind;
use idem_replica::first_copy::{self, Copied};
use idem_replica::follower::{Fence, Follower};
use idem_replica::receiver::Receiver;
use idem_replica::{LinkError, LinkHandle, history};

use super::error::StartError;
use super::voter::{Links, Voter};
use crate::replication::copy_params;

/// The interval between two reports, and between two attempts.
const RETRY_EVERY: Duration = Duration::from_millis(100);
/// A failed copy may have cost the primary much work.
const RETRY_COPY_AFTER: Duration = Duration::from_secs(1);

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
    let consensus = &voter.peers.consensus;
    consensus.subscribe(Box::new(move |event| drop(sender.send(event))));
    let (recopy, mut topology) = (Recopy(&log.control), Topology::default());
    let (mut retry_at, mut last_problem) = (Instant::now(), String::new());
    loop {
        std::thread::sleep(RETRY_EVERY);
        for event in events.try_iter() {
            match event {
                Event::Topology(newer) => topology = newer,
                Event::Refused(reason) | Event::Conflict(reason) => {
                    return Err(give_up(log.refusal, &reason));
                }
                Event::Status(..) | Event::Gone(_) => {}
            }
        }
        consensus.publish(recopy.status(&topology));
        let problem = match recopy.source(&topology) {
            _ if Instant::now() < retry_at => continue,
            None => "the register names no other primary".to_owned(),
            Some((primary, fence)) => {
                let commit = |copy: Copied| copy.commit(log.control.newest_epoch, log.end);
                match copy(dir, recopy, primary, fence, voter, links).and_then(commit) {
                    Ok(()) => return Ok(()),
                    Err(error @ (LinkError::Disk(_) | LinkError::Fatal(_) | LinkError::Conflict { .. })) => {
                        return Err(give_up(log.refusal, &error.to_string()));
                    }
                    Err(error) => {
                        retry_at = Instant::now() + RETRY_COPY_AFTER;
                        format!("{}: {error}", primary.address)
                    }
                }
            }
        };
        if std::mem::replace(&mut last_problem, problem) != last_problem {
            tracing::warn!("cannot replace the damaged log yet: {last_problem}; nothing was changed");
        }
    }
}

fn copy(
    dir: &Path,
    recopy: Recopy<'_>,
    primary: &Primary,
    fence: Fence,
    voter: &Voter,
    links: Links<'_>,
) -> Result<Copied, LinkError> {
    let (node, dialer) = (
        recopy.0.node,
        links.dialer.to_peer_port(primary.peer_port, &voter.peers.auth),
    );
    let mut params = copy_params(&primary.address, &dialer, links.options);
    params.cluster_node = Some(node);
    let hello = history::hello(node, LinkKind::Replica, voter.settings.address.to_string(), None);
    let follower = Follower::in_cluster(hello, fence, false, Lsn::ZERO);
    let mut receiver = Receiver::connect(&primary.address, &dialer, follower, LinkHandle::new()?)?;
    // Without a log, the follower accepts only a full resync.
    receiver.next_step()?;
    recopy.check(receiver.primary())?;
    tracing::info!("copying the primary {}", primary.address);
    first_copy::receive(&mut receiver, dir, params)
}

fn give_up(refusal: StartError, reason: &str) -> StartError {
    let message = format!("cannot copy the log of a primary: {reason}\n{}", refusal.message);
    StartError { message, ..refusal }
}
