//! The peer port. Its own thread accepts the links of the other cluster nodes, so no load of clients can delay them.
//!
//! ```text
//! accept ─▶ TLS ─▶ the secret ─▶ the hello ─┬─▶ a voter's link: the Raft thread
//!                                           ├─▶ a request for a result file: a thread of its own
//!                                           ├─▶ another shard: hints from this thread, or a move for the open log
//!                                           └─▶ a replica's link: the open log, if there is one
//! ```
//!
//! An operator removes a secret because it may be stolen, so the links that it has opened must end. A link does not record
//! which secret it has proven, so a removal closes all links, and the nodes connect again. But a handshake can prove the old
//! secret just before the removal, and pass its link on just after the others were closed. The port therefore counts the
//! removals, and drops a link if the count has changed since its handshake began. The comparison and the passing on happen
//! under the lock that [`PeerPort::set_secrets`] holds, so a link is either dropped here or arrives before the order to close.
//! A subscriber to hints stays on this thread, and compares the count before each message. A request for a result file that
//! was passed on is still answered.

use std::collections::VecDeque;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use idem_protocol::repl::{self, Hello, LinkKind, Message};
use idem_protocol::shard::{MoveId, ShardId, ShardMessage};
use idem_protocol::wal::FORMAT_VERSION_MIN;
use idem_raft::Consensus;
use idem_transport::{AsyncStream, Handshake, PeerAuth, Secrets, Stream, Tls};
use idem_wal::storage::DiskStorage;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio::task::{JoinHandle, yield_now};
use tokio::time::{sleep, timeout};

use crate::clients::{PEER_HANDSHAKES_MAX, SHARD_LINKS_MAX};
use crate::os::tcp;
use crate::shards::{Link, Publisher};

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// The longest hello has 30 KB.
const HELLO_BYTES_MAX: usize = 32 << 10;
/// The delay after a failed `accept`. The connection stays queued, so the loop would otherwise spin.
const ERROR_PAUSE: Duration = Duration::from_millis(100);

/// A report for the open log.
#[derive(Debug)]
pub(crate) enum PeerEvent {
    /// A node has proven the secret. The bytes begin with its hello.
    Link(Box<(Stream, Vec<u8>, Hello)>),
    /// A node has lost a result file.
    Repair(Box<RepairLink>),
    /// This shard offers a move on this link.
    Move(ShardId, MoveId, Box<Stream>),
    /// A reload has removed a secret, so no open link is proven any more.
    SecretRemoved,
}

/// A link that asks for a result file, and the bytes after its handshake.
#[derive(Debug)]
pub(crate) struct RepairLink(Stream, Vec<u8>);

impl RepairLink {
    pub(crate) fn stream(&self) -> &Stream {
        &self.0
    }

    /// Answers on a new thread, or closes the link. The asking node reports any failure, and tries again.
    pub(crate) fn serve(self, storage: DiskStorage) {
        static THREADS: Semaphore = Semaphore::const_new(8);
        let Ok(permit) = THREADS.try_acquire() else { return };
        let _ = std::thread::Builder::new()
            .name("link".to_owned())
            .spawn(move || {
                let _permit = permit;
                idem_replica::repair::serve(self.0, self.1, &storage)
            });
    }
}

type Subscriber = Box<dyn Fn(PeerEvent) + Send>;

/// The handle to the port and to the Raft thread behind it. Both last until the process exits.
#[derive(Clone)]
pub(crate) struct PeerPort {
    pub(crate) auth: PeerAuth,
    /// `None` on a shard of one node.
    pub(crate) consensus: Option<Consensus>,
    pub(crate) hints: Publisher,
    /// The runtime of the port's thread.
    pub(crate) runtime: Handle,
    subscriber: Arc<Mutex<Option<Subscriber>>>,
    /// The number of removed secrets.
    removals: Arc<Mutex<u64>>,
}

impl PeerPort {
    /// Listens on `bound`, and starts the thread.
    pub(crate) fn open(
        bound: tcp::Bound,
        tls: Option<Tls>,
        auth: PeerAuth,
        consensus: Option<Consensus>,
    ) -> io::Result<PeerPort> {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        let port = PeerPort {
            auth,
            consensus,
            hints: Publisher::default(),
            runtime: runtime.handle().clone(),
            subscriber: Arc::default(),
            removals: Arc::default(),
        };
        let accepting = port
            .clone()
            .accept(runtime.block_on(async { bound.listen() })?, tls);
        let thread = std::thread::Builder::new().name("idem-peer-port".to_owned());
        thread.spawn(move || runtime.block_on(accepting))?;
        Ok(port)
    }

    /// Replaces the receiver of the links that need the log.
    pub(crate) fn subscribe(&self, subscriber: impl Fn(PeerEvent) + Send + 'static) {
        *self.subscriber.lock().unwrap_or_else(PoisonError::into_inner) = Some(Box::new(subscriber));
    }

    /// Takes the secrets after a reload.
    pub(crate) fn set_secrets(&self, secrets: Secrets) {
        let mut removals = self.removals();
        if self.auth.set_secrets(secrets) {
            *removals += 1;
            if let Some(consensus) = &self.consensus {
                consensus.close_links();
            }
            self.report(PeerEvent::SecretRemoved);
        }
    }

    fn removals(&self) -> MutexGuard<'_, u64> {
        self.removals.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn report(&self, event: PeerEvent) {
        if let Some(subscriber) = &*self.subscriber.lock().unwrap_or_else(PoisonError::into_inner) {
            subscriber(event);
        }
    }

    async fn accept(self, listener: TcpListener, tls: Option<Tls>) {
        let mut handshakes = VecDeque::<JoinHandle<()>>::new();
        loop {
            let Ok((socket, source)) = listener.accept().await else {
                sleep(ERROR_PAUSE).await;
                continue;
            };
            handshakes.retain(|task| !task.is_finished());
            // The oldest handshake makes room, so that silent strangers lock no node out.
            if handshakes.len() >= PEER_HANDSHAKES_MAX {
                let oldest = handshakes.pop_front().expect("the queue is full");
                oldest.abort();
            }
            handshakes.push_back(tokio::spawn(self.clone().admit(socket, source, tls.clone())));
            // The aborted task closes its socket meanwhile.
            yield_now().await;
        }
    }

    async fn admit(self, socket: TcpStream, source: SocketAddr, tls: Option<Tls>) {
        let removals_before = *self.removals();
        let Ok(mut handshake) = self.auth.handshake(None) else {
            return;
        };
        let (stream, input, hello, hello_bytes) =
            match timeout(HANDSHAKE_TIMEOUT, greet(socket, tls.as_ref(), &mut handshake)).await {
                Ok(Ok(greeted)) => greeted,
                Ok(Err(error)) => return self.log_rejection(&handshake, source.ip().to_canonical(), &error),
                Err(_) => return,
            };
        let removals = self.removals();
        match hello.kind {
            _ if *removals != removals_before => {}
            LinkKind::Shard if hello.format < FORMAT_VERSION_MIN => {
                let error = io::Error::new(
                    ErrorKind::InvalidData,
                    "this version no longer reads its log format; upgrade all shards",
                );
                self.log_rejection(&handshake, source.ip(), &error);
            }
            LinkKind::Shard => {
                let link = Link::new(stream, input[hello_bytes..].to_vec());
                tokio::spawn(self.clone().serve_shard(link, removals_before));
            }
            // The other links belong to one cluster.
            _ if handshake.is_between_shards() || self.consensus.is_none() => {}
            LinkKind::Repair => {
                if let Ok(stream) = stream.into_std() {
                    self.report(PeerEvent::Repair(Box::new(RepairLink(stream, input))));
                }
            }
            LinkKind::Voter => {
                if let Some((consensus, stream)) = self.consensus.as_ref().zip(stream.into_std().ok()) {
                    consensus.accept(stream, input);
                }
            }
            LinkKind::Replica => {
                if let Ok(stream) = stream.into_std() {
                    self.report(PeerEvent::Link(Box::new((stream, input, hello))));
                }
            }
            LinkKind::Observer | LinkKind::AheadReplica => {}
        }
    }

    async fn serve_shard(self, mut link: Link, removals_before: u64) -> io::Result<()> {
        match link.receive(HANDSHAKE_TIMEOUT).await? {
            ShardMessage::Subscribe(expected) if self.hints.subscribers() < SHARD_LINKS_MAX => {
                self.hints
                    .serve(link, expected, || *self.removals() == removals_before)
                    .await?;
            }
            ShardMessage::Start { source, id } => {
                let removals = self.removals();
                if *removals == removals_before {
                    self.report(PeerEvent::Move(source, id, Box::new(link.into_std()?)));
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn log_rejection(&self, handshake: &Handshake, source: IpAddr, error: &io::Error) {
        let peer = handshake.peer().map_or(source.to_string(), ToString::to_string);
        // Port scans and health checks connect and close. That gives other kinds, and is not worth a line.
        if matches!(error.kind(), ErrorKind::PermissionDenied | ErrorKind::InvalidData)
            && self.auth.note_rejection(&peer, &error.to_string())
        {
            tracing::warn!(%source, "rejecting a link from {peer} on the peer port: {error}");
        }
    }
}

/// Returns the stream, the bytes from the hello on, the hello and its length.
async fn greet(
    socket: TcpStream,
    tls: Option<&Tls>,
    handshake: &mut Handshake,
) -> io::Result<(AsyncStream, Vec<u8>, Hello, usize)> {
    socket.set_nodelay(true)?;
    let mut stream = AsyncStream::accept_peer(socket, tls)?;
    stream.handshake().await?;
    while handshake.wanted_bytes() > 0 {
        let mut buffer = vec![0; handshake.wanted_bytes()];
        let count = some_bytes(stream.read(&mut buffer).await?)?;
        let received = handshake.receive(&buffer[..count]);
        let sent = stream.write_all(&handshake.take_output()).await;
        received.and(sent)?;
    }
    let mut input = Vec::new();
    loop {
        match repl::decode(&input) {
            Ok(Some((Message::Hello(hello), bytes))) => return Ok((stream, input, hello, bytes)),
            Ok(None) if input.len() <= HELLO_BYTES_MAX => some_bytes(stream.read_buf(&mut input).await?)?,
            _ => return Err(io::Error::new(ErrorKind::InvalidData, "it sent no valid hello")),
        };
    }
}

fn some_bytes(count: usize) -> io::Result<usize> {
    (count > 0)
        .then_some(count)
        .ok_or_else(|| ErrorKind::UnexpectedEof.into())
}
