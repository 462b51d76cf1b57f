//! One link between two shards.

use std::io::{self, ErrorKind};
use std::time::Duration;

use idem_protocol::repl::{self, Hello, LinkKind, Message};
use idem_protocol::shard::{FRAME_PREFIX_BYTES, ShardMessage};
use idem_shard::Peer;
use idem_transport::{Address, AsyncStream, Dialer, PeerAuth, Stream};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::task::spawn_blocking;
use tokio::time::timeout;

/// The limit for each step of opening a link.
const OPEN_TIMEOUT: Duration = Duration::from_secs(2);
/// A hint with 16,384 ranges has half a MiB. The rest is for the entries of former shards.
const HINT_BYTES_MAX: u64 = 4 << 20;

/// Opens links to other shards.
#[derive(Clone)]
pub(crate) struct Connector {
    dialer: Dialer,
    auth: PeerAuth,
    hello: Vec<u8>,
}

impl Connector {
    pub(crate) fn new(dialer: Dialer, auth: &PeerAuth, hello: Hello) -> Connector {
        let hello = Hello {
            kind: LinkKind::Shard,
            history: Vec::new(),
            ..hello
        };
        let mut bytes = Vec::new();
        repl::encode(&Message::Hello(hello), &mut bytes);
        Connector {
            dialer,
            auth: auth.for_shards(),
            hello: bytes,
        }
    }

    pub(crate) async fn open(&self, peer: &Peer) -> io::Result<Link> {
        let dialer = self.dialer.to_peer_port(peer.peer_port, &self.auth);
        let (host, port) = (peer.host.clone(), peer.port);
        let open = move || dialer.open_link(&Address { host, port }, OPEN_TIMEOUT, &|| false);
        let opened = spawn_blocking(open).await?;
        match &opened {
            Ok(_) => self.auth.note_success(&peer.to_string()),
            // Unlike an outage, a wrong secret or certificate does not end by itself.
            Err(error) if matches!(error.kind(), ErrorKind::PermissionDenied | ErrorKind::InvalidData) => {
                let is_new = self.auth.note_rejection(&peer.to_string(), &error.to_string());
                if is_new {
                    tracing::warn!("cannot open a link to the shard's node {peer}: {error}; retrying");
                }
            }
            Err(_) => {}
        }
        let mut link = Link::new(AsyncStream::from_std(opened?)?, Vec::new());
        link.stream.write_all(&self.hello).await?;
        Ok(link)
    }
}

/// Sends and receives messages. A link is unusable after an error or a cancelled call.
pub(crate) struct Link {
    stream: AsyncStream,
    /// The bytes that have arrived with the hello.
    input: io::Cursor<Vec<u8>>,
}

impl Link {
    pub(crate) fn new(stream: AsyncStream, input: Vec<u8>) -> Link {
        let input = io::Cursor::new(input);
        Link { stream, input }
    }

    /// The stream, for another thread. The other side must be waiting for an answer.
    pub(crate) fn into_std(self) -> io::Result<Stream> {
        self.stream.into_std()
    }

    /// Fails if the other side has not taken the message after `limit`.
    pub(crate) async fn send(&mut self, message: &ShardMessage, limit: Duration) -> io::Result<()> {
        within(limit, self.stream.write_all(&message.encode())).await
    }

    /// Receives any message except `Keys`.
    pub(crate) async fn receive(&mut self, limit: Duration) -> io::Result<ShardMessage> {
        self.receive_up_to(HINT_BYTES_MAX, limit).await
    }

    /// Fails if no whole message has arrived after `limit`. `Refused` becomes an error.
    pub(crate) async fn receive_up_to(
        &mut self,
        bytes_max: u64,
        limit: Duration,
    ) -> io::Result<ShardMessage> {
        let read = async {
            let mut reader = AsyncReadExt::chain(&mut self.input, &mut self.stream);
            let mut prefix = [0; FRAME_PREFIX_BYTES];
            let mut bytes = Vec::new();
            reader.read_exact(&mut prefix).await?;
            let length = ShardMessage::length(prefix)
                .filter(|length| *length <= bytes_max)
                .ok_or(ErrorKind::InvalidData)?;
            let count = reader.take(length).read_to_end(&mut bytes).await?;
            (count as u64 == length)
                .then_some(bytes)
                .ok_or(io::Error::from(ErrorKind::UnexpectedEof))
        };
        let bytes = within(limit, read).await.map_err(|error| match error.kind() {
            ErrorKind::UnexpectedEof => io::Error::other("the other node closed the link"),
            _ => error,
        })?;
        match ShardMessage::decode(&bytes).map_err(io::Error::other)? {
            ShardMessage::Refused(reason) => Err(io::Error::other(reason.replace(char::is_control, " "))),
            message => Ok(message),
        }
    }
}

async fn within<T>(limit: Duration, step: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    let silent = |_| {
        io::Error::new(
            ErrorKind::TimedOut,
            format!("the other node was silent for {limit:?}"),
        )
    };
    timeout(limit, step).await.map_err(silent)?
}
