//! The primary's side of the handshake: it accepts or refuses a link.

use std::collections::BTreeSet;
use std::io;
use std::time::{Duration, Instant};

use idem_link::feeder::HEARTBEAT_EVERY;
use idem_link::{LinkError, Refusal, SourceRole};
use idem_protocol::repl::{Hello, LinkKind, Message};
use idem_protocol::results::FileId;
use idem_protocol::wal::snapshot_name;
use idem_protocol::{Lsn, NodeId, UnixMs};
use idem_wal::results;
use idem_wal::retention::{Pin, Pins};
use idem_wal::storage::durable::list_lsns;
use idem_wal::storage::{Dir, DiskStorage, Storage, StorageFile};

use crate::link::{Input, Link};

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// A pin may always hold this much new log, however small the copy is.
const PINNED_BYTES_MIN: u64 = 1 << 30;

/// The node that accepted a link.
pub struct Source {
    /// Its data directory.
    pub storage: DiskStorage,
    /// Its log when the link was accepted. The sender waits until the handle's position reaches `hello.durable`.
    pub hello: Hello,
    /// The start lsn of its newest valid snapshot.
    pub snapshot: Option<Lsn>,
    /// The pins that its retention respects.
    pub pins: Pins,
    /// Damage in one of these result files makes a copy wait. The replica would otherwise become a member without an intact file.
    pub repairable: BTreeSet<FileId>,
    /// Takes each result file that a copy finds damaged or missing. The owner must ignore a dead file.
    pub on_damage: Box<dyn Fn(FileId) + Send>,
    /// The replicas that still acknowledge on another link. A second link with one of these ids is refused.
    pub live_replicas: Vec<NodeId>,
    /// The node's role on this link.
    pub role: SourceRole,
    /// The server's clock.
    pub clock: Box<dyn Fn() -> UnixMs + Send>,
}

/// Pins the snapshot, its result files and the log after it.
///
/// If the log grows by more than the copy's size during the copy, the link is slower than the log. The replica could then
/// never catch up, so the pin breaks.
pub(super) fn pin_copy(source: &Source) -> Pin {
    let start = source.snapshot.unwrap_or(Lsn::ZERO);
    let snapshot = source.storage.open(Dir::Snap, &snapshot_name(start));
    let files = results::listed_by(&source.storage, start).unwrap_or_default();
    let log_bytes = source.hello.durable.get().saturating_sub(start.get());
    let snapshot_bytes = snapshot.and_then(|file| file.len()).unwrap_or(0);
    let copy_bytes = log_bytes + snapshot_bytes + files.iter().map(|file| file.bytes).sum::<u64>();
    source
        .pins
        .pin(start, log_bytes + copy_bytes.max(PINNED_BYTES_MIN))
}

pub(super) fn exchange_hellos(link: &mut Link, source: &Source) -> Result<Hello, LinkError> {
    let deadline = Instant::now() + HANDSHAKE_TIMEOUT;
    let wait = |link: &mut Link, input| {
        if Instant::now() >= deadline {
            return Err(LinkError::timeout("the handshake took more than 10 seconds"));
        }
        link.flush()?;
        link.wait(input, HEARTBEAT_EVERY)
    };
    // A refusal must not wait: the log of an isolated primary may never be committed.
    let is_primary = !matches!(source.role, SourceRole::Replica(_));
    while is_primary && link.handle.position() < source.hello.durable {
        wait(link, Input::Leave)?;
    }
    link.queue(&Message::Hello(source.hello.clone()));
    let replica = loop {
        match link.next_message()? {
            Some(Message::Hello(hello)) => break hello,
            Some(_) => return Err(LinkError::unexpected_message()),
            None => wait(link, Input::Read)?,
        };
    };
    let mut primary_address = String::new();
    let (code, text) = if replica.kind == LinkKind::Voter {
        (
            Refusal::Other,
            "a link on the client port only reads; cluster nodes use the peer port".to_owned(),
        )
    } else if let SourceRole::Replica(Some(primary)) = &source.role {
        primary_address = primary.to_string();
        (
            Refusal::NotPrimary,
            format!("this node is a replica; connect to its primary {primary}"),
        )
    } else if source.role == SourceRole::Replica(None) {
        (
            Refusal::NotPrimary,
            "this node knows no working primary".to_owned(),
        )
    } else if replica.format < source.hello.format {
        (
            Refusal::OlderFormat,
            format!(
                "the primary writes format {}, and the replica reads only up to format {}; upgrade the replica to the primary's version",
                source.hello.format, replica.format
            ),
        )
    } else {
        return Ok(replica);
    };
    link.refuse(code, text.clone(), primary_address);
    Err(LinkError::Rejected(text))
}

/// Reports a failure to open the snapshot or its log. Retention may have removed both since the link was accepted, but
/// only if a newer snapshot exists. The replica's next attempt gets that one.
pub(super) fn cannot_start(link: &mut Link, source: &Source, error: &io::Error) -> LinkError {
    let newest = list_lsns(&source.storage, Dir::Snap).unwrap_or_default().pop();
    if error.kind() != io::ErrorKind::NotFound || newest <= source.snapshot {
        return unreadable(link, error);
    }
    let text = "the primary replaced its snapshot during the handshake; the replica must connect again";
    link.refuse(Refusal::Other, text.to_owned(), String::new());
    LinkError::Rejected(text.to_owned())
}

/// Reports a failed read to the replica too, so that its INFO shows the cause.
pub(super) fn unreadable(link: &mut Link, error: &io::Error) -> LinkError {
    link.fail(LinkError::Disk(format!(
        "the primary cannot read its data: {error}"
    )))
}
