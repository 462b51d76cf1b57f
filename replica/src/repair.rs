//! Replaces a damaged or missing result file with the file of another node. All calls block.
//!
//! A link of the kind `Repair` carries one file. Its name and its checksum identify it, so the two logs may differ.

use std::convert::Infallible;
use std::io;
use std::time::{Duration, Instant};

use idem_link::{LinkError, sanitize};
use idem_protocol::repl::{Hello, LinkKind, Message};
use idem_protocol::results::ListedFile;
use idem_transport::{Address, Dialer, Stream};
use idem_wal::WriteError::Retry;
use idem_wal::results::{self, BadCopies, FileVersion, marks};
use idem_wal::scrub;
use idem_wal::storage::durable::{sync_directory, sync_file, write_all_at};
use idem_wal::storage::{Dir, DiskStorage, Storage, StorageFile};

use crate::link::{Link, LinkHandle};
use crate::receiver::SYNC_EVERY_BYTES;

/// Either side gives up after this long without progress.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Makes `file` intact and durable, and clears its mark. Asks `peers` in order, unless an operator has put the file back.
/// Skips the copies in `bad`, and adds those that it finds damaged.
///
/// The damaged file can be a hard link into a backup, so a rename replaces it.
/// A dialer can lead to a peer port or to a client port. After [`LinkError::Fatal`], the process must exit.
pub fn fetch(
    storage: &DiskStorage,
    file: &ListedFile,
    peers: &[(Address, Dialer)],
    hello: &Hello,
    bad: &mut BadCopies,
) -> Result<(), LinkError> {
    let name = file.id.name();
    if let Err(damage) = check_own_copy(storage, file, bad) {
        let (mut peers, mut failures) = (peers.iter(), format!("results/{name}: {damage}"));
        loop {
            let peer = peers.next().ok_or_else(|| LinkError::Disk(failures.clone()))?;
            if bad.peers.contains(&peer.0.to_string()) {
                continue;
            }
            match download(storage, file, peer, hello, bad) {
                Ok(()) => break,
                Err(fatal @ LinkError::Fatal(_)) => return Err(fatal),
                Err(error) => failures += &format!("; {}: {error}", peer.0),
            }
            // The next start repeats a failed removal.
            let _ = storage.remove(Dir::Results, &results::incoming_name(file.id));
        }
    } else {
        sync_file(
            storage,
            &storage.open(Dir::Results, &name).map_err(Retry)?,
            Dir::Results,
            &name,
        )?;
    }
    sync_directory(storage, Dir::Results)?;
    sync_directory(storage, Dir::Root)?;
    marks::clear(storage, file.id);
    Ok(())
}

fn check_own_copy(storage: &DiskStorage, file: &ListedFile, bad: &mut BadCopies) -> io::Result<()> {
    let path = storage.current_path().join(Dir::Results.join(&file.id.name()));
    let version = path.metadata().ok().map(FileVersion::from);
    if version.is_some() && version == bad.own {
        return Err(io::Error::other("it has not changed since its last check"));
    }
    scrub::check_result_file(storage, file).inspect_err(|error| {
        let is_damaged = error.kind() == io::ErrorKind::InvalidData || results::is_lost(error);
        bad.own = version.filter(|_| is_damaged);
    })
}

fn download(
    storage: &DiskStorage,
    listed: &ListedFile,
    (address, dialer): &(Address, Dialer),
    hello: &Hello,
    bad: &mut BadCopies,
) -> Result<(), LinkError> {
    // Each attempt would otherwise fill the disk again.
    if storage
        .available_bytes_in(Dir::Results)
        .is_ok_and(|free| free < listed.bytes)
    {
        return Err(Retry(rustix::io::Errno::NOSPC.into()).into());
    }
    let mut link = Link::connect(address, dialer, TIMEOUT, LinkHandle::new()?)?;
    link.queue(&Message::Hello(Hello {
        kind: LinkKind::Repair,
        ..hello.clone()
    }));
    link.queue(&Message::WantFile(Some(listed.id)));
    let size = wait_for(&mut link, |message| match message {
        Message::ResultFile { id, size } if id == listed.id => Some(size.min(listed.bytes)),
        _ => None,
    })?;
    let name = results::incoming_name(listed.id);
    storage.create_dir(Dir::Results).map_err(Retry)?;
    let (file, mut offset) = (storage.create(Dir::Results, &name).map_err(Retry)?, 0);
    while offset < size {
        wait_until(&mut link, true, |link| Ok(!link.input().is_empty()))?;
        let count = link
            .input()
            .len()
            .min(usize::try_from(size - offset).unwrap_or(usize::MAX));
        write_all_at(&file, offset, &link.input()[..count]).map_err(Retry)?;
        link.consume(count);
        offset += count as u64;
        if offset % SYNC_EVERY_BYTES < count as u64 {
            sync_file(storage, &file, Dir::Results, &name)?;
        }
    }
    drop(link);
    sync_file(storage, &file, Dir::Results, &name)?;
    if let Err(damage) = results::check(file, listed, &mut || {}) {
        bad.peers.insert(address.to_string());
        return Err(damage.into());
    }
    Ok(storage
        .rename(Dir::Results, &name, &listed.id.name())
        .map_err(Retry)?)
}

/// Serves a link of the peer port until it ends. `input` holds the bytes after the handshake.
pub fn serve(stream: Stream, input: Vec<u8>, storage: &DiskStorage) -> Result<Infallible, LinkError> {
    answer(Link::new(stream, input, LinkHandle::new()?)?, storage)
}

pub(crate) fn answer(mut link: Link, storage: &DiskStorage) -> Result<Infallible, LinkError> {
    let id = wait_for(&mut link, |message| match message {
        Message::WantFile(id) => id,
        _ => None,
    })?;
    let opened = storage.open(Dir::Results, &id.name());
    let file = opened.map_err(|error| link.fail(error.into()))?;
    let size = file.len()?;
    link.queue(&Message::ResultFile { id, size });
    for chunk in results::chunks(&file, size) {
        link.queue_raw(&chunk);
        wait_until(&mut link, false, |link| Ok(link.flush()?))?;
    }
    // The other node closes the link.
    wait_for(&mut link, |_| None)
}

/// Returns what `select` takes from the next message other than a hello.
fn wait_for<T>(link: &mut Link, select: impl Fn(Message<'_>) -> Option<T>) -> Result<T, LinkError> {
    let mut selected = None;
    wait_until(link, true, |link| {
        loop {
            selected = match link.next_message()? {
                None => return Ok(false),
                Some(Message::Hello(_)) => continue,
                Some(Message::Refuse { text, .. }) => return Err(LinkError::Refused(sanitize(&text))),
                Some(message) => select(message),
            };
            return Ok(true);
        }
    })?;
    selected.ok_or_else(LinkError::unexpected_message)
}

fn wait_until(
    link: &mut Link,
    read: bool,
    mut is_done: impl FnMut(&mut Link) -> Result<bool, LinkError>,
) -> Result<(), LinkError> {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        link.flush()?;
        if is_done(link)? {
            return Ok(());
        }
        let left = deadline.checked_duration_since(Instant::now());
        link.wait(
            read,
            left.ok_or_else(|| LinkError::timeout("the other node was silent for 5 seconds"))?,
        )?;
    }
}
