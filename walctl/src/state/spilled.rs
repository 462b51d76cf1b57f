//! Reads the completed records that a state only refers to. They lie in result files, or in segments.
//!
//! walctl writes nothing into its source. Where the server would spill a record, walctl refers to its place in the log.

use std::collections::BTreeSet;
use std::io;

use idem_protocol::Lsn;
use idem_protocol::idem::IdemState;
use idem_protocol::results::{FileId, Reference};
use idem_protocol::wal::{RECORD_BYTES_MAX, RawRecord, Record, parse_segment_name, segment_name};
use idem_wal::results::{ReadProblem, ResultReader};
use idem_wal::storage::durable::read_exact_or_end;
use idem_wal::storage::{Dir, Storage};

use crate::exit::{Error, Result};
use crate::log::{Entry, Part};
use crate::source::Source;

/// The record, or the reason why it is lost.
pub(crate) type Stored = std::result::Result<Vec<u8>, String>;

pub(super) struct Spilled {
    source: Source,
    files: ResultReader<Source>,
    /// The start lsn of the snapshot that lists the files.
    pub(super) snapshot: Option<Lsn>,
    /// The ids that stand for segments. Each is the complement of the segment's first lsn.
    segments: BTreeSet<FileId>,
    /// The last log record that was read. A transaction can hold many results.
    last_record: Option<((FileId, u32), Vec<u8>)>,
}

impl Spilled {
    pub(super) fn new(source: &Source) -> Spilled {
        Spilled {
            source: source.clone(),
            files: ResultReader::new(source.clone()),
            snapshot: None,
            segments: BTreeSet::new(),
            last_record: None,
        }
    }

    /// A reference to the log, if `part` completes an operation.
    pub(super) fn refer_to(&mut self, entry: &Entry<'_>, part: &Part<'_>) -> Option<Reference> {
        let Record::IdempotencyPut { record, .. } = part.record else {
            return None;
        };
        let first = parse_segment_name(entry.file.rsplit('/').next()?)
            .filter(|_| record.state == IdemState::Completed)?;
        let reference = Reference {
            file: FileId(!first.get()),
            offset: entry.offset.try_into().ok()?,
            value_bytes: record.encoded_len().try_into().ok()?,
        };
        self.segments.insert(reference.file);
        Some(reference)
    }

    pub(super) fn is_segment(&self, file: FileId) -> bool {
        self.segments.contains(&file)
    }

    pub(super) fn is_overtaken(&self) -> bool {
        self.snapshot
            .is_some_and(|start| self.source.has_removed_snapshot(start))
    }

    /// # Errors
    /// A running server has removed the file.
    pub(super) fn read(&mut self, db: u8, key: &[u8], reference: Reference) -> Result<Stored> {
        let is_gone = |error: &io::Error| error.kind() == io::ErrorKind::NotFound;
        if self.is_segment(reference.file) {
            let name = segment_name(Lsn::new(!reference.file.0));
            return match self.read_segment(&name, db, key, reference) {
                Err(error) if is_gone(&error) && self.source.is_live() => Err(Error::Overtaken),
                read => Ok(read.map_err(|error| format!("wal/{name} offset {}: {error}", reference.offset))),
            };
        }
        match self.files.read(db, key, reference) {
            Err(error)
                if matches!(&error.problem, ReadProblem::Io(error) if is_gone(error))
                    && self.is_overtaken() =>
            {
                Err(Error::Overtaken)
            }
            read => Ok(read.map_err(|error| error.to_string())),
        }
    }

    fn read_segment(&mut self, name: &str, db: u8, key: &[u8], reference: Reference) -> io::Result<Vec<u8>> {
        let changed = || io::Error::other("the record has changed since it was replayed");
        let place = (reference.file, reference.offset);
        self.last_record.take_if(|(last, _)| *last != place);
        let (_, bytes) = match &mut self.last_record {
            Some(last) => last,
            none => {
                let (file, mut bytes) = (self.source.open(Dir::Wal, name)?, vec![0; 4]);
                read_exact_or_end(&file, reference.offset.into(), &mut bytes)?;
                let length = RawRecord::declared_len(&bytes).filter(|length| *length <= RECORD_BYTES_MAX);
                bytes.resize(
                    length
                        .and_then(|length| length.try_into().ok())
                        .ok_or_else(changed)?,
                    0,
                );
                read_exact_or_end(&file, reference.offset.into(), &mut bytes)?;
                RawRecord::parse(&bytes).map_err(io::Error::other)?;
                none.insert((place, bytes))
            }
        };
        let (_, raw) = idem_protocol::wal::scan::records(bytes)
            .next()
            .ok_or_else(changed)?;
        let parts = Part::all_of(raw.db, raw.decode().map_err(io::Error::other)?);
        let last = parts
            .filter(|part| part.db == db && part.key() == Some(key))
            .filter_map(|part| match part.record {
                Record::IdempotencyPut { record, .. } => Some(record),
                _ => None,
            });
        let record = last.last().ok_or_else(changed)?;
        let mut value = vec![0; record.encoded_len()];
        record.encode_into(&mut value);
        Ok(value)
    }
}
