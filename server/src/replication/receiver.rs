//! The thread of a replica's link to its primary.

use std::sync::{Mutex, PoisonError};

use idem_protocol::{Lsn, UnixMs};
use idem_replica::first_copy::{self, CopyParams};
use idem_replica::follower::{Follower, FollowerStep};
use idem_replica::install::{self, Keep};
use idem_replica::receiver::Receiver;
use idem_replica::{Address, LinkError, LinkEvent, LinkHandle, NodeList};
use idem_transport::Dialer;
use idem_wal::storage::DiskStorage;

use super::report::{End, Report};
use crate::config::Options;
use crate::os::clock::wall_time;
use crate::os::entropy::open_params;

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

/// Runs the handshake, and a full copy if one is needed.
pub(super) fn receive(
    follower: Follower,
    params: CopyParams,
    storage: &DiskStorage,
    copy_lock: &Mutex<()>,
    handle: &LinkHandle,
    report: &dyn Fn(Report),
) -> Result<Report, LinkError> {
    let mut receiver = Receiver::connect(&params.primary, &params.dialer, follower, handle.clone())?;
    let reason = match receiver.next_step()? {
        FollowerStep::Continue(_) => {
            // An earlier link may have begun a copy. Its removal only frees space, so an error does not matter.
            if let Ok(_writing) = copy_lock.try_lock() {
                let _ = install::discard_incomplete(&storage.current_path(), Keep::Nothing);
            }
            // A failover of the followed cluster must not wait for a name.
            NodeList::of(receiver.primary())
                .iter()
                .for_each(|node| params.dialer.prepare(node));
            report(Report::Event(LinkEvent::following(receiver.primary())));
            return Ok(Report::Direct(End::Receiving(Box::new(receiver))));
        }
        FollowerStep::FullResync(reason) => reason,
        _ => unreachable!("no other step follows the hello"),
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
