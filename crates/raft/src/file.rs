//! The Raft file: two slots, each with a whole copy of the image. `docs/internals/wal-format.md` has the layout.
//!
//! An update writes and syncs the first slot, then the second one, and counts only afterwards. A crash can tear only one
//! copy, and any valid copy has every update that counted. Two invalid copies are therefore damage, never a torn write.
//! Updates are in place and need no free disk space.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt;
use std::path::Path;

use crate::image::Image;
use crate::{Error, FILE_NAME};

/// The name of the file while it is being created.
const TEMPORARY_NAME: &str = idem_protocol::names::RAFT_TEMPORARY;
const MAGIC: &[u8; 8] = b"IDEMRAFT";
const FORMAT_VERSION: u32 = 1;
const HEADER_BYTES: usize = 16;
/// An image has about 3 KiB. A log of voter changes with the longest addresses stays below 100 KiB.
const SLOT_BYTES: usize = 128 << 10;
/// Copies are written in whole pages, so that the kernel does not have to read a page first.
const PAGE_BYTES: usize = 4096;

fn encode(image: &Image) -> io::Result<Vec<u8>> {
    let json = serde_json::to_vec(image)?;
    let length = u32::try_from(json.len()).map_err(io::Error::other)?;
    let mut copy = [
        &MAGIC[..],
        &FORMAT_VERSION.to_le_bytes(),
        &length.to_le_bytes(),
        &json,
    ]
    .concat();
    copy.extend(crc32fast::hash(&copy).to_le_bytes());
    if copy.len() > SLOT_BYTES {
        return Err(io::Error::other("the Raft state exceeds its slot"));
    }
    copy.resize(copy.len().next_multiple_of(PAGE_BYTES), 0);
    Ok(copy)
}

/// Returns the format version and the JSON of a valid copy.
fn verify(slot: &[u8]) -> Option<(u32, &[u8])> {
    let (version, rest) = slot.strip_prefix(MAGIC)?.split_first_chunk()?;
    let (length, rest) = rest.split_first_chunk()?;
    let (json, rest) = rest.split_at_checked(usize::try_from(u32::from_le_bytes(*length)).ok()?)?;
    let crc = crc32fast::hash(&slot[..HEADER_BYTES + json.len()]);
    rest.starts_with(&crc.to_le_bytes())
        .then_some((u32::from_le_bytes(*version), json))
}

/// Returns the first valid copy and the index of its slot, or `None` if the file does not exist.
pub(crate) fn read(dir: &Path) -> Result<Option<(Image, usize)>, Error> {
    let path = dir.join(FILE_NAME);
    let file = match File::open(&path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        file => file?,
    };
    let mut failure = Error::Damaged(format!(
        "{}: both copies are damaged, so this node may have forgotten a vote",
        path.display()
    ));
    let mut slot = vec![0; SLOT_BYTES];
    for index in 0..2 {
        match file
            .read_exact_at(&mut slot, offset(index))
            .map(|()| verify(&slot))
        {
            Ok(Some((FORMAT_VERSION, json))) => {
                // A valid checksum excludes damage. `Damaged` would make the node give up its data and start empty.
                let image = serde_json::from_slice(json).map_err(|error| {
                    let text = format!(
                        "its checksum is valid, but its contents are unknown ({error}); use the idemd that wrote it"
                    );
                    io::Error::new(ErrorKind::Unsupported, text)
                })?;
                return Ok(Some((image, index)));
            }
            Ok(Some((version, _))) => {
                let text = format!(
                    "{} has format version {version}; use a newer idemd",
                    path.display()
                );
                return Err(io::Error::new(ErrorKind::Unsupported, text).into());
            }
            // A read error in one slot must not hide the other slot.
            Err(error) if error.kind() != ErrorKind::UnexpectedEof => failure = error.into(),
            Ok(None) | Err(_) => {}
        }
    }
    Err(failure)
}

fn offset(slot: usize) -> u64 {
    (slot * SLOT_BYTES) as u64
}

pub(crate) struct RaftFile(File);

impl RaftFile {
    /// Makes `image` durable in both slots. `valid_slot` comes from [`read`]; without it, the file is created.
    pub(crate) fn open(dir: &Path, image: &Image, valid_slot: Option<usize>) -> io::Result<RaftFile> {
        let mut copy = encode(image)?;
        copy.resize(SLOT_BYTES, 0);
        let file = if let Some(valid) = valid_slot {
            let file = RaftFile(File::options().write(true).open(dir.join(FILE_NAME))?);
            // After a killed process, the valid copy may be only in the page cache.
            file.0.sync_data()?;
            file.write_slots(&copy, [1 - valid, valid])?;
            file
        } else {
            let file = File::create(dir.join(TEMPORARY_NAME))?;
            file.write_all_at(&copy.repeat(2), 0)?;
            file.sync_all()?;
            fs::rename(dir.join(TEMPORARY_NAME), dir.join(FILE_NAME))?;
            RaftFile(file)
        };
        File::open(dir)?.sync_all()?;
        Ok(file)
    }

    pub(crate) fn write(&self, image: &Image) -> io::Result<()> {
        self.write_slots(&encode(image)?, [0, 1])
    }

    fn write_slots(&self, copy: &[u8], order: [usize; 2]) -> io::Result<()> {
        order.into_iter().try_for_each(|slot| {
            self.0.write_all_at(copy, offset(slot))?;
            self.0.sync_data()
        })
    }
}
