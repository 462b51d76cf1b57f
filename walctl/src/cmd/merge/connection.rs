//! One blocking connection to a node.

use std::io::{self, ErrorKind, Read, Write};
use std::time::Duration;

use idem_cli::info::Info;
use idem_protocol::Address;
use idem_protocol::idem::merge::Shift;
use idem_protocol::resp::Protocol;
use idem_protocol::resp::encode::{Reply, encode};
use idem_protocol::resp::value::{ReplyDecoder, Value};
use idem_transport::{Dialer, Stream};

/// Longer than a failover. A server that is only slow gets the same commands again, which is harmless.
const TIMEOUT: Duration = Duration::from_secs(10);
const READ_BYTES: usize = 64 << 10;

/// Why a command has no useful reply.
#[derive(Debug)]
pub(super) enum Failure {
    /// No connection could be made.
    Down(String),
    /// A failover or a slot move can end this.
    Unavailable(String),
    /// The disk or the memory is full.
    Full(String),
    /// The command fails again until an operator acts.
    Rejected(String),
}

impl Failure {
    /// Classifies an error reply.
    pub(super) fn of_reply(address: &Address, error: &str) -> Failure {
        let text = format!("{address}: {error}");
        match error.split(' ').next() {
            Some("READONLY" | "NOREPLICAS" | "LOADING" | "CLUSTERDOWN" | "MOVED") => {
                Failure::Unavailable(text)
            }
            Some("OOM" | "MISCONF") => Failure::Full(text),
            Some("NOAUTH") => Failure::Rejected(format!("{text} Pass --user and --password-file")),
            Some("NOTLS") => Failure::Rejected(format!("{text} Pass --tls and --cacert")),
            _ => Failure::Rejected(text),
        }
    }
}

pub(super) struct Connection {
    pub(super) address: Address,
    stream: Stream,
    decoder: ReplyDecoder,
    db: u8,
    /// As it was when the connection began.
    pub(super) info: Info,
    /// The node's clock minus its system clock.
    pub(super) clock_offset_ms: i64,
}

impl Connection {
    pub(super) fn open(dialer: &Dialer, address: &Address) -> Result<Connection, Failure> {
        let stream = dialer
            .open_client(address, TIMEOUT)
            .map_err(|error| match error.kind() {
                ErrorKind::PermissionDenied | ErrorKind::InvalidData => {
                    Failure::Rejected(format!("{address}: {error}"))
                }
                _ => Failure::Down(format!("{address}: {error}")),
            })?;
        let mut connection = Connection {
            address: address.clone(),
            stream,
            decoder: ReplyDecoder::new(),
            db: 0,
            info: Info::default(),
            clock_offset_ms: 0,
        };
        let info = connection.call(&["INFO"])?;
        connection.info = Info::parse(info.as_bytes().unwrap_or_default());
        if !connection.info.is_idemd() {
            return Err(Failure::Rejected(format!("{address} is not idemd; check --to")));
        }
        connection.clock_offset_ms = connection.info.clock_offset_ms.ok_or_else(|| {
            Failure::Rejected(format!(
                "{address} does not report clock_offset_ms; use the walctl of its version"
            ))
        })?;
        Ok(connection)
    }

    /// Converts times from a clock with the offset `source_offset_ms` to this node's clock.
    pub(super) fn shift_from(&self, source_offset_ms: Option<i64>) -> Shift {
        let difference_ms = source_offset_ms.map_or(0, |source| self.clock_offset_ms.saturating_sub(source));
        // Offsets vary by the network's delay. Whole seconds keep that noise out of the deadlines, so a second merge offers the same.
        let seconds = difference_ms.saturating_add(500).div_euclid(1000);
        Shift {
            ahead_ms: seconds.saturating_mul(1000),
        }
    }

    /// Sends one command. An error reply is a failure.
    pub(super) fn call(&mut self, words: &[&str]) -> Result<Value, Failure> {
        let mut request = Vec::new();
        put_command(&mut request, words.iter().map(|word| word.as_bytes()));
        match self.exchange(&request, 1)?.remove(0) {
            Value::Error(error) => Err(Failure::of_reply(&self.address, &error)),
            reply => Ok(reply),
        }
    }

    /// Waits for the reply, because the commands after a failed SELECT would run in another database.
    pub(super) fn select(&mut self, db: u8) -> Result<(), Failure> {
        if self.db != db {
            self.call(&["SELECT", &db.to_string()])?;
            self.db = db;
        }
        Ok(())
    }

    /// Sends `count` encoded commands, and returns their replies.
    pub(super) fn exchange(&mut self, requests: &[u8], count: usize) -> Result<Vec<Value>, Failure> {
        // A node that has closed the connection may have sent its reason first, so only the read reports errors.
        let _ = self.stream.write_all(requests);
        let mut replies = Vec::with_capacity(count);
        while replies.len() < count {
            match self.read_reply() {
                // The node closes the connection after this error, for example if a result exceeds its proto-max-bulk-len.
                Ok(Value::Error(error)) if error.starts_with("ERR Protocol error") => {
                    return Err(Failure::of_reply(&self.address, &error));
                }
                Ok(reply) => replies.push(reply),
                Err(error) if error.kind() == ErrorKind::InvalidData => {
                    return Err(Failure::Rejected(format!("{}: {error}", self.address)));
                }
                Err(error) => return Err(Failure::Unavailable(format!("{}: {error}", self.address))),
            }
        }
        Ok(replies)
    }

    fn read_reply(&mut self) -> io::Result<Value> {
        let not_resp = |_| {
            io::Error::new(
                ErrorKind::InvalidData,
                "the reply is not RESP; check the port and --tls",
            )
        };
        loop {
            if let Some(reply) = self.decoder.next().map_err(not_resp)? {
                return Ok(reply);
            }
            let mut buffer = [0; READ_BYTES];
            match self.stream.read(&mut buffer) {
                Ok(0) => return Err(io::Error::other("the node closed the connection")),
                Ok(count) => self.decoder.push(&buffer[..count]),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    return Err(io::Error::other(format!("no reply for {TIMEOUT:?}")));
                }
                Err(error) => return Err(error),
            }
        }
    }
}

pub(super) fn put_command<'a>(out: &mut Vec<u8>, words: impl Iterator<Item = &'a [u8]>) {
    encode(&Reply::Bulks(words.collect()), Protocol::Resp2, out);
}
