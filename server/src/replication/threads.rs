//! The threads of replication links, and their reports to the core.

use std::io;
use std::sync::{Mutex, PoisonError};
use std::time::Instant;

use idem_protocol::{Epoch, Lsn, UnixMs};
use idem_replica::feeder::HEARTBEAT_EVERY;
use idem_replica::first_copy::{self, Copied, CopyParams};
use idem_replica::follower::{Follower, Step};
use idem_replica::history::newest_epoch;
use idem_replica::receiver::Receiver;
use idem_replica::sender::SenderEvent;
use idem_replica::{Address, LinkError, LinkHandle, NodeList};
use idem_wal::storage::DiskStorage;
use tokio::sync::mpsc::UnboundedSender;

use crate::os::clock::wall_time;
use crate::config::Configuration;
use crate::core::events::Event;
use crate::os::entropy::open_params;
use crate::os::exit::end_at_once;

/// A report from the thread of a link.
#[derive(Debug)]
pub enum LinkEvent {
    /// A replica of this node joined or acknowledged.
    Sender(SenderEvent),
    /// The primary continues the local log.
    Following {
        /// The primary's epoch.
        epoch: Epoch,
        /// The end of the primary's log.
        end: Lsn,
        /// The voters, if the primary serves this node as a replica outside its cluster.
        nodes: NodeList,
    },
    /// Whole records from the primary.
    Records(Vec<u8>),
    /// The primary's clock.
    Time(UnixMs),
    /// A new copy has begun, for this reason.
    Copying(String),
    /// The new copy is ready to be committed. This is the link's last event.
    Copied(Box<Copied>),
    /// The link has failed. This is its last event.
    Ended(LinkError),
}

/// Runs `body` on a new thread. Its result is the last event of link number `link`.
pub(super) fn spawn(
    link: u64,
    events: &UnboundedSender<Event>,
    body: impl FnOnce(LinkHandle, &dyn Fn(LinkEvent)) -> Result<LinkEvent, LinkError> + Send + 'static,
) -> io::Result<LinkHandle> {
    let (handle, events) = (LinkHandle::new()?, events.clone());
    let shared = handle.clone();
    std::thread::Builder::new()
        .name("link".to_owned())
        .spawn(move || {
            // A send fails only after the shard has stopped.
            let report = |event| drop(events.send(Event::Link(link, event)));
            match body(shared, &report) {
                Err(LinkError::Fatal(error)) => end_at_once(&error.to_string()),
                result => report(result.unwrap_or_else(LinkEvent::Ended)),
            }
        })?;
    Ok(handle)
}

pub(crate) fn copy_params(primary: &Address, config: &Configuration) -> CopyParams {
    CopyParams {
        primary: primary.clone(),
        dialer: config.dialer().clone(),
        until: Lsn::MAX,
        cluster_node: None,
        open: open_params(UnixMs::ZERO, config.options()),
        wall_time,
    }
}

/// The body of a replica's link.
pub(super) fn receive(
    follower: Follower,
    params: CopyParams,
    storage: &DiskStorage,
    copy_lock: &Mutex<()>,
    handle: &LinkHandle,
    report: &dyn Fn(LinkEvent),
) -> Result<LinkEvent, LinkError> {
    let mut receiver = Receiver::connect(&params.primary, &params.dialer, follower, handle.clone())?;
    let mut report_time_at = Instant::now();
    let reason = loop {
        report(match receiver.next_step()? {
            Step::Continue(_) => LinkEvent::Following {
                epoch: newest_epoch(receiver.primary()),
                end: receiver.primary().durable,
                nodes: NodeList::of(receiver.primary()),
            },
            Step::Records(records) => LinkEvent::Records(records),
            // Only records have backpressure, so a flood of heartbeats must not reach the event queue.
            Step::Time(_) if Instant::now() < report_time_at => continue,
            Step::Time(time) => {
                report_time_at = Instant::now() + HEARTBEAT_EVERY / 2;
                LinkEvent::Time(time)
            }
            Step::FullResync(reason) => break reason,
            Step::Snapshot(_) | Step::SnapshotData(_) => {
                unreachable!("a snapshot follows only a full resync")
            }
        });
    };
    report(LinkEvent::Copying(reason));
    let _writing = copy_lock.lock().unwrap_or_else(PoisonError::into_inner);
    // A newer link may have made its copy while this thread waited.
    if handle.is_stopped() {
        return Err(LinkError::Stopped);
    }
    let copied = first_copy::receive(&mut receiver, &storage.current_path(), params)?;
    Ok(LinkEvent::Copied(Box::new(copied)))
}
