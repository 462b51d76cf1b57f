//! The formats of version 0.1.0.
//!
//! Its segments and control file differ from the present ones only in the format number. Its snapshots can refer to a
//! completed record in a result file. The conversion keeps each reference as a string, a *stub*.

use std::fs::{self, File};
use std::io::{self, BufReader, BufWriter, Read, Write};
use std::os::unix::fs::FileExt;
use std::path::Path;

use idem_protocol::control::SLOT_BYTES;
use idem_protocol::results::Item;
use idem_protocol::snapshot::{SNAPSHOT_HEADER_BYTES, TRAILER_MARK};
use idem_protocol::wal::{
    RECORD_HEADER_BYTES, RawRecord, Record, SECOND_COPY_OFFSET, segment_name, snapshot_name,
};
use idem_protocol::{Deadline, Lsn, UnixMs};
use idem_wal::control::CONTROL_NAME;
use idem_wal::results::{is_lost, read_for_copy};
use idem_wal::storage::{Dir, DiskStorage, Storage};

use crate::exit::{Context, Result};
use crate::source::Source;

/// A snapshot's item with a key, a deadline, and a reference: `file u64 | offset u32 | value length u32`.
const SPILLED_OPCODE: u8 = 64;
/// One copy of a segment's header.
const HEADER_COPY_BYTES: usize = 104;

/// An old directory, and a scratch directory with its log in the present format.
pub(super) struct Old<'a> {
    pub(super) source: &'a Source,
    pub(super) scratch: &'a Path,
    /// Random bytes that begin each stub, so that no client's string is one.
    pub(super) tag: [u8; 16],
}

impl Old<'_> {
    /// Copies the control file, the last two snapshots, and their log.
    pub(super) fn copy_log(&self) -> Result<()> {
        let storage = DiskStorage::create(self.scratch).context(self.scratch.display())?;
        [Dir::Wal, Dir::Snap]
            .iter()
            .try_for_each(|dir| storage.create_dir(*dir))
            .context(self.scratch.display())?;
        let (snapshots, segments) = (self.source.snapshots()?, self.source.segments()?);
        let first = segments
            .iter()
            .rfind(|first| Some(*first) <= snapshots.iter().nth_back(1));
        for segment in segments.iter().filter(|segment| Some(*segment) >= first) {
            self.copy(
                &Dir::Wal.join(&segment_name(*segment)),
                SECOND_COPY_OFFSET,
                |_| Some(HEADER_COPY_BYTES),
            )?;
        }
        for name in snapshots
            .iter()
            .rev()
            .take(2)
            .map(|start| Dir::Snap.join(&snapshot_name(*start)))
        {
            self.copy_snapshot(&name).context(&name)?;
        }
        self.copy(CONTROL_NAME, SLOT_BYTES, |slot| {
            Some(20 + u32_at(slot, 12)? as usize)
        })
    }

    /// Copies a file whose first two slots each begin with a header.
    fn copy(&self, name: &str, slot_bytes: usize, header_bytes: fn(&[u8]) -> Option<usize>) -> Result<()> {
        let mut bytes = fs::read(self.source.path().join(name)).context(name)?;
        for slot in bytes.chunks_mut(slot_bytes).take(2) {
            renumber(
                header_bytes(slot)
                    .and_then(|length| slot.get_mut(..length))
                    .unwrap_or_default(),
            );
        }
        fs::write(self.scratch.join(name), bytes).context(self.scratch.display())
    }

    /// Turns references into stubs, and omits the list of files. The copy of a damaged snapshot gets no trailer.
    fn copy_snapshot(&self, name: &str) -> io::Result<()> {
        let mut from = BufReader::new(File::open(self.source.path().join(name))?);
        let mut to = BufWriter::new(File::create(self.scratch.join(name))?);
        let mut read =
            |length: usize, bytes: &mut Vec<u8>| from.by_ref().take(length as u64).read_to_end(bytes);
        let (mut old_crc, mut new_crc, mut bytes) =
            (crc32fast::Hasher::new(), crc32fast::Hasher::new(), Vec::new());
        read(SNAPSHOT_HEADER_BYTES, &mut bytes)?;
        old_crc.update(&bytes);
        renumber(&mut bytes);
        loop {
            new_crc.update(&bytes);
            to.write_all(&bytes)?;
            bytes.clear();
            read(RECORD_HEADER_BYTES, &mut bytes)?;
            let Some(length) = u32_at(&bytes, 0).filter(|length| *length != TRAILER_MARK) else {
                break;
            };
            read(length as usize, &mut bytes)?;
            old_crc.update(&bytes);
            bytes = self.with_stub(&bytes).unwrap_or(bytes);
        }
        read(
            (8 + u32_at(&bytes, 4).unwrap_or(0) as usize).saturating_sub(bytes.len()),
            &mut bytes,
        )?;
        let (trailer, crc) = bytes.split_at(bytes.len().saturating_sub(4));
        old_crc.update(trailer);
        new_crc.update(trailer);
        if old_crc.finalize().to_le_bytes() == crc {
            to.write_all(&[trailer, &new_crc.finalize().to_le_bytes()].concat())?;
        }
        to.flush()
    }

    fn with_stub(&self, item: &[u8]) -> Option<Vec<u8>> {
        let raw = RawRecord::parse(item)
            .ok()
            .filter(|raw| raw.opcode == SPILLED_OPCODE)?;
        let (rest, reference) = item.get(RECORD_HEADER_BYTES + 4..)?.split_last_chunk::<16>()?;
        let (key, deadline) = rest.split_last_chunk()?;
        let (deadline, value, mut out) = (
            Deadline::at(u64::from_le_bytes(*deadline)),
            &[self.tag, *reference].concat(),
            Vec::new(),
        );
        Record::StringPut { key, deadline, value }.encode(raw.lsn, raw.time, raw.db, &mut out);
        Some(out)
    }

    /// Appends a result of the log to `spill`, and returns its stub. That stub is shorter: `offset u64 | value length u32`.
    pub(super) fn spill(&self, spill: &File, db: u8, key: &[u8], value: &[u8]) -> io::Result<Vec<u8>> {
        let (offset, deadline, mut item) = (spill.metadata()?.len(), Deadline::NONE, Vec::new());
        Record::StringPut { key, deadline, value }.encode(Lsn::new(offset), UnixMs::ZERO, db, &mut item);
        spill.write_all_at(&item, offset)?;
        Ok([
            &self.tag[..],
            &offset.to_le_bytes(),
            &value.len().to_le_bytes()[..4],
        ]
        .concat())
    }

    /// Reads the record that a stub refers to. Returns `None` if it is lost.
    pub(super) fn read(&self, spill: &File, db: u8, key: &[u8], stub: &[u8]) -> io::Result<Option<Vec<u8>>> {
        let word = |at| u32_at(stub, at).expect("a stub is complete");
        let mut address = u64::from(word(16)) | u64::from(word(20)) << 32;
        let mut bytes = vec![0; RECORD_HEADER_BYTES + 16 + key.len() + word(stub.len() - 4) as usize];
        if stub.len() < 32 {
            spill.read_exact_at(&mut bytes, address)?;
        } else {
            match self.source.open(Dir::Results, &format!("{address:016x}.res")) {
                Err(error) if is_lost(&error) => return Ok(None),
                file => read_for_copy(&file?, word(24).into(), &mut bytes),
            }
            // An item's lsn field holds its file's id plus its offset.
            address = address.wrapping_add(word(24).into());
        }
        let item = Item::parse(&bytes)
            .ok()
            .filter(|item| (item.position, item.db, item.key) == (address, db, key));
        Ok(item.map(|item| item.value.to_vec()))
    }

    /// Sorts stubs by file and offset.
    pub(super) fn read_order(stub: &[u8]) -> [Option<u32>; 3] {
        [20, 16, 24].map(|at| u32_at(stub, at))
    }
}

/// The format whose headers and control file have the layout of formats 1 and 2. This build still reads it.
const FORMAT_WITH_SAME_HEADERS: u32 = 3;

/// Gives an intact header of format 1 or 2 a number that this build reads. A header ends with its CRC.
fn renumber(header: &mut [u8]) {
    if let Some((fields, crc)) = header.split_last_chunk_mut()
        && *crc == crc32fast::hash(fields).to_le_bytes()
        && matches!(u32_at(fields, 8), Some(1 | 2))
    {
        fields[8..12].copy_from_slice(&FORMAT_WITH_SAME_HEADERS.to_le_bytes());
        *crc = crc32fast::hash(fields).to_le_bytes();
    }
}

fn u32_at(bytes: &[u8], at: usize) -> Option<u32> {
    Some(u32::from_le_bytes(*bytes.get(at..)?.first_chunk()?))
}
