//! Helpers for listings, complete reads and durable writes.
//!
//! * Short and interrupted calls are continued. A write of 0 bytes is an error, because retrying could loop forever.
//! * Space is reserved by writing zeros. `fallocate` leaves unwritten extents, and converting them costs a journal
//!   commit. Syncs measured 20–45 % faster on zero-filled files than on growing ones.
//! * A file is replaced atomically: write a temporary file, sync it, rename it, sync the directory.

use std::io;

use idem_protocol::Lsn;
use idem_protocol::wal::{parse_segment_name, parse_snapshot_name};

use super::{Dir, Storage, StorageFile};
use crate::error::{FatalError, WriteError};

/// How much [`zero_fill`] writes at a time.
///
/// Linux keeps the bytes of one large write together in its cache, as one *folio*. Each later write into a clean folio then counts
/// as the whole folio in `write_bytes` of `/proc/PID/io`, although the device gets only the changed blocks. Small writes keep that
/// number near the truth, which matters because monitoring tools show it.
const FILL_BYTES: usize = 16 << 10;

/// How much is compared with zeros at a time.
const ZERO_CHUNK_BYTES: usize = 1 << 18;
static ZEROS: [u8; ZERO_CHUNK_BYTES] = [0; ZERO_CHUNK_BYTES];

/// The first lsns of the segments in [`Dir::Wal`], or the start lsns of the snapshots in [`Dir::Snap`], ascending.
pub fn list_lsns(storage: &impl Storage, dir: Dir) -> io::Result<Vec<Lsn>> {
    let parse = match dir {
        Dir::Snap => parse_snapshot_name,
        _ => parse_segment_name,
    };
    Ok(storage.list(dir)?.iter().filter_map(|name| parse(name)).collect())
}

/// Reads until `buf` is full or the file ends; returns how many bytes were read.
pub fn read_exact_or_end(file: &impl StorageFile, offset: u64, buf: &mut [u8]) -> io::Result<usize> {
    let mut done = 0;
    while done < buf.len() {
        match file.read_at(offset + widen(done), &mut buf[done..]) {
            Ok(0) => break,
            Ok(count) => done += count,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(done)
}

/// Writes all of `buf` at `offset`. An error may leave a partial write; the call can be retried.
pub fn write_all_at(file: &impl StorageFile, offset: u64, buf: &[u8]) -> io::Result<()> {
    let mut done = 0;
    while done < buf.len() {
        match file.write_at(offset + widen(done), &buf[done..]) {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Ok(count) => done += count,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// Writes zeros to `from..to`, which allocates the space. Does not sync.
pub fn zero_fill(file: &impl StorageFile, from: u64, to: u64) -> io::Result<()> {
    let mut at = from;
    while at < to {
        let chunk = usize::try_from(to - at).map_or(FILL_BYTES, |left| left.min(FILL_BYTES));
        write_all_at(file, at, &ZEROS[..chunk])?;
        at += widen(chunk);
    }
    Ok(())
}

/// Whether all bytes are zero. A slice comparison runs as `memcmp`, which is much faster than a loop with an early exit.
pub(crate) fn is_zero(bytes: &[u8]) -> bool {
    bytes
        .chunks(ZERO_CHUNK_BYTES)
        .all(|chunk| *chunk == ZEROS[..chunk.len()])
}

/// Whether a file holds nothing but zeros from `offset` on.
pub fn is_zero_from(file: &impl StorageFile, mut offset: u64) -> io::Result<bool> {
    let mut chunk = vec![0; ZERO_CHUNK_BYTES];
    loop {
        match read_exact_or_end(file, offset, &mut chunk)? {
            0 => return Ok(true),
            read if !is_zero(&chunk[..read]) => return Ok(false),
            read => offset += widen(read),
        }
    }
}

/// Syncs a file's data. The error includes the path.
pub fn sync_file<S: Storage>(storage: &S, file: &S::File, dir: Dir, name: &str) -> Result<(), FatalError> {
    file.sync_data()
        .map_err(|source| FatalError::new(format!("sync of {}", storage.describe(dir, name)), source))
}

/// Syncs a directory. The error includes the path.
pub fn sync_directory<S: Storage>(storage: &S, dir: Dir) -> Result<(), FatalError> {
    storage.sync_dir(dir).map_err(|source| {
        FatalError::new(
            format!("sync of the directory {}", storage.describe(dir, "")),
            source,
        )
    })
}

/// Atomically and durably replaces `name` with `bytes`. After `Retry` the old file is unchanged.
pub fn replace_file<S: Storage>(
    storage: &S,
    dir: Dir,
    name: &str,
    temporary: &str,
    bytes: &[u8],
) -> Result<(), WriteError> {
    let file = storage.create(dir, temporary).map_err(WriteError::Retry)?;
    if let Err(error) = write_all_at(&file, 0, bytes) {
        // Release the space of the partial file.
        let _ = storage.remove(dir, temporary);
        return Err(WriteError::Retry(error));
    }
    sync_file(storage, &file, dir, temporary)?;
    storage.rename(dir, temporary, name).map_err(WriteError::Retry)?;
    sync_directory(storage, dir)?;
    Ok(())
}

/// Converts a length to a file offset.
pub(crate) fn widen(length: usize) -> u64 {
    u64::try_from(length).expect("usize has at most 64 bits")
}
