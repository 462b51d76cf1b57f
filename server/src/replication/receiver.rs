//! The thread of a replica's link to its primary.

use std::sync::{Mutex, PoisonError};
use std::time::Instant;

use idem_protocol::{Lsn, UnixMs};
use idem_replica::feeder::HEARTBEAT_EVERY;
use idem_replica::first_copy::{self, Copied, CopyParams};
use idem_replica::follower::{Follower, Step};
use idem_replica::install::{self, Keep};
use idem_replica::receiver::Receiver;
use idem_replica::{Address, LinkError, LinkEvent, LinkHandle, NodeList};
use idem_transport::Dialer;
use idem_wal::storage::DiskStorage;

use crate::config::Options;
use crate::os::clock::wall_time;
use crate::os::entropy::open_params;

/// A message from the thread of a link.
#[derive(Debug)]
pub(crate) enum Report {
    Event(LinkEvent),
    /// Whole records from the primary.
    Records(Vec<u8>),
    /// The finished copy. This is the link's last report.
    Copied(Box<Copied>),
}

pub(crate) fn copy_params(primary: &Address, dialer: &Dialer, options: &Options) -> CopyParams {
    CopyParams {
        primary: primary.clone(),
        dialer: dialer.clone(),
        until: Lsn::MAX,
        cluster_node: None,
        open: open_params(UnixMs::ZERO, options.wal_segment_bytes),
        wall_time,
        warn: |text| tracing::error!("{text}"),
    }
}

/// Follows the primary until the link fails or has made a full copy.
pub(super) fn receive(
    follower: Follower,
    params: CopyParams,
    storage: &DiskStorage,
    copy_lock: &Mutex<()>,
    handle: &LinkHandle,
    report: &dyn Fn(Report),
) -> Result<Report, LinkError> {
    let mut receiver = Receiver::connect(&params.primary, &params.dialer, follower, handle.clone())?;
    let mut report_time_at = Instant::now();
    let reason = loop {
        report(match receiver.next_step()? {
            Step::Continue(_) => {
                // An earlier link may have begun a copy. Its removal only frees space, so an error does not matter.
                if let Ok(_writing) = copy_lock.try_lock() {
                    let _ = install::discard_incomplete(&storage.current_path(), Keep::Nothing);
                }
                // A failover of the followed cluster must not wait for a name.
                NodeList::of(receiver.primary())
                    .iter()
                    .for_each(|node| params.dialer.prepare(node));
                Report::Event(LinkEvent::following(receiver.primary()))
            }
            Step::Records(records) => Report::Records(records),
            // Only records have backpressure, so a flood of heartbeats must not reach the event queue.
            Step::Time(_) if Instant::now() < report_time_at => continue,
            Step::Time(time) => {
                report_time_at = Instant::now() + HEARTBEAT_EVERY / 2;
                Report::Event(LinkEvent::Heartbeat(time))
            }
            Step::FullResync(reason) => break reason,
            Step::Snapshot { .. } | Step::ResultFile { .. } | Step::FileData(_) => {
                unreachable!("files follow only a full resync")
            }
        });
    };
    report(Report::Event(LinkEvent::Copying(reason)));
    let _writing = copy_lock.lock().unwrap_or_else(PoisonError::into_inner);
    // A newer link may have made its copy while this thread waited.
    if handle.is_stopped() {
        return Err(LinkError::Stopped);
    }
    let copied = first_copy::receive(&mut receiver, &storage.current_path(), params)?;
    Ok(Report::Copied(Box::new(copied)))
}
