//! One connection between two nodes: the handshake and the frames.

use std::io::{self, ErrorKind};
use std::time::Duration;

use idem_protocol::Lsn;
use idem_protocol::repl::{self, Hello, LinkKind, Message};
use idem_transport::{AsyncStream, Stream};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{Instant, timeout, timeout_at};

use crate::image::Image;

/// The version of the JSON messages, sent as the hello's format.
const FORMAT_VERSION: u32 = 1;
/// The largest message is an append of eight voter changes, with less than 32 KiB.
const FRAME_BYTES_MAX: usize = 64 << 10;

pub(crate) fn hello(image: &Image) -> Vec<u8> {
    let cluster = image.raft.as_ref().map(|raft| raft.known.incarnation.cluster);
    encode(&Message::Hello(Hello {
        node: image.node,
        cluster: cluster.unwrap_or_default(),
        address: image.endpoint.address.to_string(),
        kind: LinkKind::Voter,
        format: FORMAT_VERSION,
        history: Vec::new(),
        durable: Lsn::default(),
        durable_crc: 0,
        ancestors: Vec::new(),
    }))
}

/// A node must not guess at messages of another version, because a misread field could elect the wrong leader.
pub(crate) fn check_version(peer: &Hello) -> io::Result<()> {
    if peer.format == FORMAT_VERSION {
        return Ok(());
    }
    let text = format!(
        "its Raft messages have version {}, and this node's have version {FORMAT_VERSION}; upgrade the older node",
        peer.format
    );
    Err(io::Error::new(ErrorKind::InvalidData, text))
}

pub(crate) fn frame(message: &impl Serialize) -> Vec<u8> {
    encode(&Message::Cluster(
        &serde_json::to_vec(message).expect("all map keys are strings"),
    ))
}

fn encode(message: &Message<'_>) -> Vec<u8> {
    let mut bytes = Vec::new();
    repl::encode(message, &mut bytes);
    bytes
}

pub(crate) struct Link {
    stream: AsyncStream,
    input: Vec<u8>,
    /// The link fails after this time without a whole message. TCP would need minutes to notice a partition.
    silence_max: Duration,
    heard_at: Instant,
}

impl Link {
    pub(crate) fn new(stream: Stream, input: Vec<u8>, silence_max: Duration) -> io::Result<Link> {
        stream.socket().set_nodelay(true)?;
        Ok(Link {
            stream: AsyncStream::from_std(stream)?,
            input,
            silence_max,
            heard_at: Instant::now(),
        })
    }

    /// Exchanges the hellos on the connecting node.
    pub(crate) async fn greet(&mut self, hello: &[u8]) -> io::Result<()> {
        self.send(hello).await?;
        self.next(|message| match message {
            Message::Hello(hello) if hello.kind == LinkKind::Voter => check_version(&hello),
            _ => Err(ErrorKind::InvalidData.into()),
        })
        .await
    }

    pub(crate) async fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        timeout(self.silence_max, self.stream.write_all(bytes)).await?
    }

    /// A cancelled call loses no input.
    pub(crate) async fn receive<T: DeserializeOwned>(&mut self) -> io::Result<T> {
        self.next(|message| match message {
            Message::Cluster(json) => serde_json::from_slice(json).map_err(|_| ErrorKind::InvalidData.into()),
            _ => Err(ErrorKind::InvalidData.into()),
        })
        .await
    }

    async fn next<T>(&mut self, parse: fn(Message<'_>) -> io::Result<T>) -> io::Result<T> {
        loop {
            if let Some((message, size)) = repl::decode(&self.input).map_err(io::Error::other)? {
                let parsed = parse(message);
                self.input.drain(..size);
                self.heard_at = Instant::now();
                return parsed;
            }
            self.fill().await?;
        }
    }

    async fn fill(&mut self) -> io::Result<()> {
        if self.input.len() >= FRAME_BYTES_MAX {
            return Err(io::Error::other("it sent an oversized message"));
        }
        let mut buffer = [0; 4096];
        let size = timeout_at(self.heard_at + self.silence_max, self.stream.read(&mut buffer)).await??;
        if size == 0 {
            return Err(io::Error::other("it closed the connection"));
        }
        self.input.extend_from_slice(&buffer[..size]);
        Ok(())
    }
}
