//! Replaces a damaged or missing result file with the file of another node. All calls block.
//!
//! A link of the kind `Repair` carries one file. Its name and its checksum identify it, so the two logs may differ.

use std::convert::Infallible;
use std::io;
use std::time::{Duration, Instant};

use idem_link::follower::Follower;
use idem_link::{LinkError, sanitize};
use idem_protocol::repl::{Hello, Message};
use idem_protocol::results::{FileId, ListedFile};
use idem_transport::{Address, Dialer, Stream};
use idem_wal::WriteError::Retry;
use idem_wal::results::{self, BadCopies, FileVersion, marks};
use idem_wal::scrub;
use idem_wal::storage::durable::{sync_directory, sync_file};
use idem_wal::storage::{Dir, DiskStorage, Storage, StorageFile};

use crate::download::{download, no_space};
use crate::link::{Input, Link, LinkHandle};
use crate::receiver::Receiver;

/// The sender gives up after this long without progress.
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
    match check_own_copy(storage, file, bad) {
        Ok(()) => {
            let restored = storage.open(Dir::Results, &name).map_err(Retry)?;
            sync_file(storage, &restored, Dir::Results, &name)?;
        }
        Err(damage) => ask_peers(storage, file, &damage, peers, hello, bad)?,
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

/// The error names the own `damage` and the failure of each peer.
fn ask_peers(
    storage: &DiskStorage,
    file: &ListedFile,
    damage: &io::Error,
    peers: &[(Address, Dialer)],
    hello: &Hello,
    bad: &mut BadCopies,
) -> Result<(), LinkError> {
    let mut failures = format!("results/{}: {damage}", file.id.name());
    for peer @ (address, _) in peers {
        if bad.peers.contains(&address.to_string()) {
            continue;
        }
        match ask_peer(storage, file, peer, hello, bad) {
            Ok(()) => return Ok(()),
            Err(fatal @ LinkError::Fatal(_)) => return Err(fatal),
            Err(error) => failures += &format!("; {address}: {error}"),
        }
        // The next start repeats a failed removal.
        let _ = storage.remove(Dir::Results, &results::incoming_name(file.id));
    }
    Err(LinkError::Disk(failures))
}

fn ask_peer(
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
        return Err(no_space());
    }
    let follower = Follower::for_repair(hello.clone());
    let mut receiver = Receiver::connect(address, dialer, follower, LinkHandle::new()?)?;
    storage.create_dir(Dir::Results).map_err(Retry)?;
    download(&mut receiver, storage, &[*listed], |damaged| {
        bad.peers.insert(address.to_string());
        Err(damaged.reason.into())
    })?;
    Ok(())
}

/// Serves a link of the peer port until it ends. `input` holds the bytes after the handshake.
pub fn serve(stream: Stream, input: Vec<u8>, storage: &DiskStorage) -> Result<Infallible, LinkError> {
    answer(Link::new(stream, input, LinkHandle::new()?)?, storage)
}

pub(crate) fn answer(mut link: Link, storage: &DiskStorage) -> Result<Infallible, LinkError> {
    let id = next_request(&mut link)?;
    let opened = storage.open(Dir::Results, &id.name());
    let file = opened.map_err(|error| link.fail(error.into()))?;
    let size = file.len()?;
    link.queue(&Message::ResultFile { id, size });
    for chunk in results::chunks(&file, size) {
        link.queue_raw(&chunk);
        let deadline = Instant::now() + TIMEOUT;
        while !link.flush()? {
            link.wait(Input::Leave, time_until(deadline)?)?;
        }
    }
    // The other node closes the link, which ends this wait with an error.
    next_request(&mut link)?;
    Err(LinkError::unexpected_message())
}

fn next_request(link: &mut Link) -> Result<FileId, LinkError> {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        link.flush()?;
        match link.next_message()? {
            Some(Message::WantFile(Some(id))) => return Ok(id),
            Some(Message::Hello(_)) => {}
            Some(Message::Refuse { text, .. }) => return Err(LinkError::Refused(sanitize(&text))),
            Some(_) => return Err(LinkError::unexpected_message()),
            None => _ = link.wait(Input::Read, time_until(deadline)?)?,
        }
    }
}

fn time_until(deadline: Instant) -> Result<Duration, LinkError> {
    deadline
        .checked_duration_since(Instant::now())
        .ok_or_else(|| LinkError::timeout("the other node was silent for 5 seconds"))
}
