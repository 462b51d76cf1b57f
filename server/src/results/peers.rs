//! Gets lost results from the other nodes of a cluster, and answers their requests.
//!
//! A link on the peer port begins with a hello of the kind `Repair`. Requests and answers then alternate.

use std::io::{self, Read, Write};
use std::sync::Arc;
use std::time::Duration;

use idem_engine::results::{Load, Location};
use idem_protocol::Deadline;
use idem_protocol::repl::{self, Hello, Message};
use idem_protocol::results::Item;
use idem_protocol::results::transfer::{body_bytes, decode, encode};
use idem_protocol::wal::RECORD_HEADER_BYTES;
use idem_transport::{Address, AsyncStream, Dialer};
use idem_wal::storage::DiskStorage;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::sync::{Semaphore, oneshot};
use tokio::time::timeout;

use super::readers;

/// A client's command may wait for the answer, so a silent node is given up soon.
const STEP_TIMEOUT: Duration = Duration::from_secs(1);
/// The longest life of an incoming link.
const LINK_TIME_MAX: Duration = Duration::from_secs(30);
const INVALID: io::ErrorKind = io::ErrorKind::InvalidData;
/// Each fetch blocks one of the readers of result files.
static FETCHES: Semaphore = Semaphore::const_new(2);

/// Another node's request, for the core.
#[derive(Debug)]
pub(crate) struct Lookup {
    /// The other node's log.
    pub(crate) hello: Arc<Hello>,
    pub(crate) db: u8,
    pub(crate) key: Vec<u8>,
    pub(crate) deadline: Deadline,
    pub(crate) value_bytes: u32,
    /// Dropping it means that this node lacks the record.
    pub(crate) answer: oneshot::Sender<(Location, DiskStorage)>,
}

/// The result of [`fetch`].
#[derive(Debug, Default)]
pub(crate) struct Fetched {
    pub(crate) records: Vec<(Load, Vec<u8>)>,
    /// The reasons why a record is not among them, for the log.
    pub(crate) failures: Vec<String>,
}

/// The records of `lost`, from the first of `peers` that has each. `hello` has the kind `Repair`.
pub(crate) async fn fetch(
    peers: Vec<(Address, Dialer)>,
    hello: Hello,
    lost: Vec<(Load, Deadline)>,
) -> Fetched {
    let mut fetched = Fetched::default();
    let Ok(permit) = timeout(2 * STEP_TIMEOUT, FETCHES.acquire()).await else {
        fetched
            .failures
            .push("earlier requests to the other nodes have not ended".to_owned());
        return fetched;
    };
    readers::run(move || {
        let (_permit, mut values) = (permit, vec![None; lost.len()]);
        for (address, dialer) in peers {
            if !values.contains(&None) {
                break;
            }
            let asked = ask(&address, &dialer, &hello, &lost, &mut values);
            fetched.failures.push(match asked {
                Ok(()) => format!("{address} has no intact copy"),
                Err(error) => format!("{address} did not answer ({error})"),
            });
        }
        let found = lost.into_iter().zip(values);
        fetched.records = found
            .filter_map(|((load, _), value)| Some((load, value?)))
            .collect();
        fetched
    })
    .await
}

fn ask(
    address: &Address,
    dialer: &Dialer,
    hello: &Hello,
    lost: &[(Load, Deadline)],
    values: &mut [Option<Vec<u8>>],
) -> io::Result<()> {
    let mut stream = dialer.open_link(address, STEP_TIMEOUT, &|| false)?;
    stream.socket().set_nonblocking(false)?;
    stream.socket().set_read_timeout(Some(STEP_TIMEOUT))?;
    stream.socket().set_write_timeout(Some(STEP_TIMEOUT))?;
    let mut output = Vec::new();
    repl::encode(&Message::Hello(hello.clone()), &mut output);
    for ((load, deadline), value) in lost.iter().zip(values).filter(|(_, value)| value.is_none()) {
        let length = load.reference.value_bytes;
        let request = Item {
            db: load.db,
            key: &load.key,
            deadline: *deadline,
            value: &length.to_le_bytes(),
        };
        encode(request, &mut output);
        stream.write_all(&std::mem::take(&mut output))?;
        stream.flush()?;
        let mut input = vec![0; RECORD_HEADER_BYTES];
        stream.read_exact(&mut input)?;
        (&mut stream)
            .take(body_bytes(&input).ok_or(INVALID)?)
            .read_to_end(&mut input)?;
        let answer = decode(&input).ok_or(INVALID)?;
        if answer.value.len() == length as usize
            && (Item {
                value: request.value,
                ..answer
            }) == request
        {
            *value = Some(answer.value.to_vec());
        }
    }
    Ok(())
}

/// Serves a link until it ends. `input` holds the bytes after its hello.
pub(crate) async fn serve(stream: AsyncStream, input: &[u8], hello: Hello, look_up: impl Fn(Lookup)) {
    let (reader, mut writer) = tokio::io::split(stream);
    let mut reader = AsyncReadExt::chain(input, reader);
    let hello = Arc::new(hello);
    let answer_all = async {
        loop {
            let bytes = read_item(&mut reader).await?;
            let request = decode(&bytes).ok_or(INVALID)?;
            let (answer, answered) = oneshot::channel();
            look_up(Lookup {
                hello: Arc::clone(&hello),
                db: request.db,
                key: request.key.to_vec(),
                deadline: request.deadline,
                value_bytes: u32::from_le_bytes(request.value.try_into().map_err(io::Error::other)?),
                answer,
            });
            // This node never asks further. Two nodes that have lost the same record would ask each other forever.
            let value = match answered.await {
                Ok((Location::Memory(value), _)) => Some(value),
                Ok((Location::Disk(load), storage)) => readers::read(storage, vec![load])
                    .await
                    .pop()
                    .and_then(|(_, value)| value.ok()),
                Err(_) => None,
            };
            let mut output = Vec::new();
            encode(
                Item {
                    value: &value.unwrap_or_default(),
                    ..request
                },
                &mut output,
            );
            writer.write_all(&output).await?;
            writer.flush().await?;
        }
    };
    let _: Result<io::Result<()>, _> = timeout(LINK_TIME_MAX, answer_all).await;
}

async fn read_item(reader: &mut (impl AsyncRead + Unpin)) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; RECORD_HEADER_BYTES];
    reader.read_exact(&mut bytes).await?;
    reader
        .take(body_bytes(&bytes).ok_or(INVALID)?)
        .read_to_end(&mut bytes)
        .await?;
    Ok(bytes)
}
