//! One immutable index: its header, and its parts.

use crate::fault::{Fault, narrow};
use crate::pages::{PageWriter, Pages, UNIT_BYTES};
use crate::part::{Entry, Part};
use idem_protocol::cursor::{Cursor, Short};
use idem_protocol::results::ListedFile;
use idem_wal::WriteError;
use idem_wal::storage::Storage;
use siphasher::sip::SipHasher13;
use std::hash::Hasher;
use std::sync::Arc;

const MAGIC: u64 = u64::from_le_bytes(*b"IDEMIDX2");

/// The settings of the index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Params {
    /// Random bytes. The key of an existing valid index replaces them.
    pub hash_key: [u8; 16],
    /// From 0 to 64. Tests force collisions with a few bits.
    pub hash_bits: u32,
    /// The keys of one part, at least 1. It bounds the time and the memory of a step.
    pub part_keys: usize,
}

impl Params {
    /// The settings for production.
    pub fn new(hash_key: [u8; 16]) -> Params {
        Params {
            hash_key,
            hash_bits: 64,
            part_keys: 1 << 19,
        }
    }

    pub(crate) fn hash(&self, db: u8, key: &[u8]) -> u64 {
        let mut hasher = SipHasher13::new_with_key(&self.hash_key);
        hasher.write_u8(db);
        hasher.write(key);
        let unused_bits = u64::MAX.unbounded_shr(self.hash_bits);
        hasher.finish() & !unused_bits
    }
}

/// The number of the range that contains `hash`, among `count` equal ranges.
pub(crate) fn range_of(hash: u64, count: u64) -> usize {
    narrow(((u128::from(hash) * u128::from(count)) >> 64) as u64)
}

/// The files of an index, ordered by first position.
#[derive(Default)]
pub(crate) struct Names {
    pub(crate) files: Vec<ListedFile>,
    /// The address of each file.
    pub(crate) bases: Vec<u64>,
    /// The address after the last file.
    pub(crate) end: u64,
    pub(crate) keys: u64,
}

impl Names {
    pub(crate) fn push(&mut self, file: &ListedFile) {
        self.files.push(*file);
        self.bases.push(self.end);
        self.end = self.end.saturating_add(file.bytes);
        self.keys = self.keys.saturating_add(file.items);
    }

    /// The number of the file with this first position.
    pub(crate) fn find(&self, first: u64) -> Option<usize> {
        self.files.binary_search_by_key(&first, |file| file.first).ok()
    }

    /// The number of an entry's file, and the item's offset.
    pub(crate) fn locate(&self, entry: Entry) -> (usize, u64) {
        let file = self.bases.partition_point(|base| *base <= entry.address()) - 1;
        (file, entry.address() - self.bases[file])
    }
}

pub(crate) struct Index<S: Storage> {
    pub(crate) pages: Pages<S>,
    pub(crate) names: Names,
    pub(crate) parts: Vec<Part>,
}

impl<S: Storage> Index<S> {
    /// Loads an index if `is_wanted` accepts its header. Overwrites the hash settings in `params` with the stored ones.
    /// Returns `reused` instead of reading the filters, if that is the same index.
    pub(crate) fn load(
        storage: &S,
        number: u64,
        reused: Option<&Arc<Self>>,
        params: &mut Params,
        is_wanted: impl Fn(&Params, &Names) -> bool,
    ) -> Result<Option<Arc<Self>>, Fault> {
        let pages = Pages::open(storage, number)?;
        let [MAGIC, length] = pages.read_pair(0)? else {
            return Ok(None);
        };
        let Ok((count @ 1.., names)) = decode_header(&pages.read(UNIT_BYTES, length)?, params) else {
            return Err(pages.fault(0));
        };
        if !is_wanted(params, &names) {
            return Ok(None);
        }
        if let Some(reused) = reused
            && reused.pages.is_same(&pages, storage)
            && !reused.parts.iter().any(Part::is_bad)
        {
            return Ok(Some(Arc::clone(reused)));
        }
        let mut parts = Vec::new();
        let mut at = UNIT_BYTES + length.next_multiple_of(UNIT_BYTES);
        for _ in 0..count {
            let part = Part::load(&pages, at)?;
            at = part.end;
            parts.push(part);
        }
        if parts.iter().map(Part::keys).sum::<u64>() != names.keys {
            return Err(pages.fault(0));
        }
        Ok(Some(Arc::new(Index { pages, names, parts })))
    }

    pub(crate) fn part_of(&self, hash: u64) -> usize {
        range_of(hash, self.parts.len() as u64)
    }

    /// Checks one part in memory and on disk. The first part includes the header.
    pub(crate) fn scrub(&self, storage: &S, part: usize) -> Result<(), Fault> {
        if !self.parts[part].check_memory() {
            let problem = "a filter has changed in memory; check the machine's RAM";
            return Err(Fault::Index(self.pages.number, problem.into()));
        }
        let start = self.parts[..part].last().map_or(0, |before| before.end);
        self.pages.scrub(storage, &(start..self.parts[part].end))
    }
}

fn decode_header(header: &[u8], params: &mut Params) -> Result<(u64, Names), Short> {
    let mut header = Cursor::new(header);
    let mut names = Names::default();
    params.hash_key = header.array()?;
    params.hash_bits = header.u32()?;
    let parts = header.u64()?;
    for _ in 0..header.u64()? {
        names.push(&ListedFile::read(&mut header)?);
    }
    Ok((parts, names))
}

/// An index that is being written.
pub(crate) struct IndexWriter<S: Storage> {
    out: PageWriter<S>,
    parts: Vec<Part>,
    pub(crate) names: Names,
    pub(crate) part_count: u64,
    pub(crate) written_keys: u64,
}

impl<S: Storage> IndexWriter<S> {
    pub(crate) fn create(
        storage: &S,
        number: u64,
        params: &Params,
        names: Names,
    ) -> Result<Self, WriteError> {
        let part_count = names.keys.div_ceil(params.part_keys as u64).max(1);
        let mut header = Vec::from(params.hash_key);
        header.extend(params.hash_bits.to_le_bytes());
        header.extend(part_count.to_le_bytes());
        header.extend((names.files.len() as u64).to_le_bytes());
        names.files.iter().for_each(|file| file.put(&mut header));
        let salt = SipHasher13::new_with_keys(number, 0).hash(&header);
        let mut out = PageWriter::create(storage, number, salt)?;
        out.append([MAGIC, header.len() as u64].map(u64::to_le_bytes).as_flattened())?;
        out.append(&header)?;
        Ok(IndexWriter {
            out,
            parts: Vec::new(),
            names,
            part_count,
            written_keys: 0,
        })
    }

    /// Writes the next part from the front of the sorted `entries`, and returns the rest.
    pub(crate) fn write_part<'a>(&mut self, entries: &'a [Entry]) -> Result<&'a [Entry], WriteError> {
        let count =
            entries.partition_point(|entry| range_of(entry.hash(), self.part_count) == self.parts.len());
        self.parts.push(Part::write(&mut self.out, &entries[..count])?);
        self.written_keys += count as u64;
        Ok(&entries[count..])
    }

    pub(crate) fn publish(self) -> Result<Index<S>, WriteError> {
        assert_eq!(
            self.written_keys, self.names.keys,
            "an index has all keys of its files"
        );
        assert_eq!(
            self.parts.len() as u64,
            self.part_count,
            "a lookup finds its part by the number of parts"
        );
        Ok(Index {
            pages: self.out.publish()?,
            names: self.names,
            parts: self.parts,
        })
    }
}
