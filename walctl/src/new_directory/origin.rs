//! The ids and the epoch with which a new directory begins.

use idem_protocol::{ClusterId, Epoch, HistoryEntry, NodeId};
use idem_wal::recovery::epoch_start_bytes;
use idem_wal::recovery::restore::Origin;

use super::write::random;
use crate::exit::{Context, Error, Result};
use crate::source::Source;
use crate::state::State;

/// Chooses the new ids, and finds the highest epoch that any file of the source mentions.
pub(crate) fn origin(
    source: &Source,
    state: &State,
    highest_epoch: u64,
    same_cluster: bool,
) -> Result<Origin> {
    let cluster = if same_cluster {
        let known = source.identity().map(|(cluster, _)| cluster).or(state.cluster);
        known.ok_or_else(|| Error::usage("--same-cluster: no readable file contains the cluster id"))?
    } else {
        ClusterId(random()?)
    };
    let highest_epoch = source
        .headers()
        .map(|header| header.epoch.number)
        .chain(source.control().map(|control| control.newest_epoch.number))
        .chain(state.history.last().map(|entry| entry.epoch.number))
        .fold(highest_epoch, u64::max);
    Ok(Origin {
        node: NodeId(random()?),
        cluster,
        lsn: state.lsn,
        log_time: state.time,
        last_record_crc: state.last_crc,
        history: state.history.clone(),
        highest_epoch,
    })
}

/// Inserts an epoch whose log is not kept.
///
/// Any other node of the cluster then needs a full copy. It must not resume, because the new log refers to result files
/// that only this directory has, such as those of the open span.
pub(crate) fn skip_epoch(origin: &mut Origin) -> Result<()> {
    origin.highest_epoch = origin.highest_epoch.saturating_add(1);
    let epoch = Epoch {
        number: origin.highest_epoch,
        nonce: getrandom::u64().context("reading random bytes")?,
    };
    origin.history.push(HistoryEntry {
        epoch,
        node: origin.node,
        first_lsn: origin.lsn,
    });
    origin.lsn = origin.lsn.plus(epoch_start_bytes());
    Ok(())
}
