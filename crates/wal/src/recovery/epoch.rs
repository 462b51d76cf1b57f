//! Resumes a log, and begins a new epoch on a primary.
//!
//! EpochStart is the first record that a primary writes. Its number exceeds every epoch that the directory knows of.
//! Its nonce distinguishes it from an epoch with the same number in a copy of the directory.
//!
//! The record is synced before the epoch is added to the history in the control file. After a crash in between, the
//! next start adds the missing entry from the log.

use idem_protocol::control::Control;
use idem_protocol::horizon::{Horizon, HorizonCause, Loss};
use idem_protocol::wal::{EpochReason, RECORD_HEADER_BYTES, Record, Salt};
use idem_protocol::{Epoch, HistoryEntry, Lsn, NodeId, UnixMs};

use super::error::OpenError;
use super::params::OpenParams;
use super::report::LogReport;
use crate::batch::{Batch, GROUP_BYTES_MAX, NotReserved, Position, Spare};
use crate::control::ControlFile;
use crate::history::HISTORY_MAX;
use crate::segment::make_spare;
use crate::storage::Storage;
use crate::writer::{LogWriter, SaltSource, WriterPosition};

/// A log that is open for writing.
pub struct Opened<S: Storage> {
    /// The writer, for the wal thread.
    pub writer: LogWriter<S>,
    /// The batch, for the core thread. It already knows the spares that the start reused.
    pub batch: Batch,
    /// The control file, shared with the writer.
    pub control: ControlFile<S>,
    /// The epoch of the last EpochStart.
    pub epoch: Epoch,
    /// The end of the log. All of it is durable.
    pub end_lsn: Lsn,
    /// The time of the last record.
    pub log_time: UnixMs,
    /// The horizon that the new EpochStart has set. No replay has passed that record to the caller.
    pub new_horizon: Option<Horizon>,
    /// Messages for the operator about files that were copied, moved or removed.
    pub notes: Vec<String>,
}

/// The state from which a log continues.
pub(super) struct Resume {
    pub(super) writer: WriterPosition,
    /// Ready spares. EpochStart must fit the newest segment or one of them.
    pub(super) spares: Vec<Spare>,
    /// The number of the epoch to begin. A replica has `None`: its own record would fork the log.
    pub(super) epoch_number: Option<u64>,
    /// The epoch sets no horizon, although the log is new. Only a log for development does that.
    pub(super) omits_horizon: bool,
}

pub(super) fn salt(entropy: &mut dyn FnMut() -> [u8; 16]) -> Salt {
    Salt(eight_bytes(entropy))
}

fn eight_bytes(entropy: &mut dyn FnMut() -> [u8; 16]) -> [u8; 8] {
    *entropy().first_chunk().expect("eight of sixteen bytes")
}

/// The encoded length of an EpochStart record that marks no loss.
pub fn epoch_start_bytes() -> u64 {
    epoch_start_len(None)
}

/// Whether a log that ends at `end` has room for any record besides the EpochStart of its `epochs`.
///
/// The answer errs only towards yes: with a truncated history, or with many epochs that mark a loss, and are thus longer.
pub fn may_have_client_records(end: Lsn, epochs: usize) -> bool {
    end.get() >= epochs as u64 * epoch_start_bytes() + RECORD_HEADER_BYTES as u64
}

/// The encoded length of an EpochStart record that marks a loss.
pub fn epoch_start_bytes_max() -> u64 {
    epoch_start_len(Loss::of_epoch(
        Some(HorizonCause::Restore),
        Lsn::ZERO,
        UnixMs::ZERO,
    ))
}

fn epoch_start_len(horizon: Option<Loss>) -> u64 {
    let record = Record::EpochStart {
        epoch: Epoch::default(),
        node: NodeId::default(),
        previous: Epoch::default(),
        reason: EpochReason::Start,
        horizon,
    };
    record.encoded_len()
}

/// Returns a spare if EpochStart does not fit the newest segment. Takes it from `spares` or creates one.
pub(super) fn reserve_epoch_start<S: Storage>(
    storage: &S,
    position: Position,
    segment_bytes: u64,
    spares: &mut Vec<Spare>,
) -> Result<Option<Spare>, OpenError> {
    let mut trial = Batch::new(position, GROUP_BYTES_MAX);
    trial.set_segment_bytes(segment_bytes);
    match trial.reserve(epoch_start_bytes_max()) {
        Ok(()) => Ok(None),
        Err(NotReserved::NeedsSpare { bytes }) => {
            if let Some(spare) = spares.last() {
                trial.spare_ready(*spare);
                if trial.reserve(epoch_start_bytes_max()).is_ok() {
                    return Ok(spares.pop());
                }
            }
            let number = spares.iter().map(|spare| spare.number + 1).max().unwrap_or(0);
            let spare = Spare { number, bytes };
            make_spare(storage, spare, &mut || {})
                .map_err(|error| OpenError::write("the next segment", bytes, error))?;
            Ok(Some(spare))
        }
        Err(NotReserved::GroupFull) => unreachable!("the group is empty"),
    }
}

pub(super) fn next_epoch(control: &Control, report: &LogReport) -> u64 {
    let known = control
        .history
        .iter()
        .chain(&report.epochs)
        .map(|entry| entry.epoch.number);
    let end = report.end.as_ref().map(|end| end.epoch.number);
    known
        .chain(end)
        .fold(control.newest_epoch.number, u64::max)
        .saturating_add(1)
}

/// Corrects the `known` history with the epochs `read` from the log, and leaves room for one more entry.
///
/// Entries at or beyond `end` are dropped, because the log does not contain their EpochStart.
pub(super) fn merged_history(known: &[HistoryEntry], read: &[HistoryEntry], end: Lsn) -> Vec<HistoryEntry> {
    let mut history: Vec<HistoryEntry> = known
        .iter()
        .filter(|entry| entry.first_lsn < end)
        .copied()
        .collect();
    for entry in read {
        if !history.contains(entry) {
            history.push(*entry);
        }
    }
    history.sort_by_key(|entry| entry.first_lsn);
    let surplus = history.len().saturating_sub(HISTORY_MAX - 1);
    history.drain(..surplus);
    history
}

/// Creates the writer and the batch, and begins an epoch if `resume` names one.
pub(super) fn resume_log<S: Storage>(
    storage: &S,
    control: ControlFile<S>,
    resume: Resume,
    reason: EpochReason,
    mut params: OpenParams,
    notes: Vec<String>,
) -> Result<Opened<S>, OpenError> {
    let known = control.read();
    let mut batch = Batch::new(resume.writer.position, GROUP_BYTES_MAX);
    batch.set_segment_bytes(params.segment_bytes);
    batch.set_past(known.history, known.ancestors);
    for spare in resume.spares {
        batch.spare_ready(spare);
    }
    let nonce = u64::from_le_bytes(eight_bytes(&mut params.entropy));
    let mut entropy = params.entropy;
    let salts: SaltSource = Box::new(move || salt(&mut entropy));
    let mut writer = LogWriter::resume(storage.clone(), control.clone(), resume.writer, salts)?;
    let loss = Loss::of_epoch(known.horizon_due, batch.appended(), batch.log_time())
        .filter(|_| resume.epoch_number.is_some() && !resume.omits_horizon);
    if let Some(number) = resume.epoch_number {
        let record = Record::EpochStart {
            epoch: Epoch { number, nonce },
            node: known.node,
            previous: writer.epoch(),
            reason,
            horizon: loss,
        };
        begin_epoch(&mut batch, &mut writer, &record, params.now)?;
    }
    assert_eq!(writer.synced(), batch.appended(), "the whole log is durable");
    Ok(Opened {
        epoch: writer.epoch(),
        end_lsn: batch.appended(),
        log_time: batch.log_time(),
        new_horizon: loss.map(|loss| loss.horizon(batch.log_time())),
        writer,
        batch,
        control,
        notes,
    })
}

/// Writes an EpochStart. The writer syncs it and updates the control file.
fn begin_epoch<S: Storage>(
    batch: &mut Batch,
    writer: &mut LogWriter<S>,
    record: &Record<'_>,
    now: UnixMs,
) -> Result<(), OpenError> {
    batch
        .reserve(record.encoded_len())
        .expect("the caller reserved space for EpochStart");
    batch.append(now.max(batch.log_time()), 0, record);
    let mut group = batch.take(Vec::new()).expect("the group holds EpochStart");
    let bytes = group.bytes.len() as u64;
    writer
        .write(&mut group)
        .map_err(|error| OpenError::write("the first record", bytes, error))
}
