//! One TLS session, separate from its socket. A method returns `WouldBlock` only if the socket has just done so.

use std::io::{self, BufRead, ErrorKind, Read, Write};

use idem_tls_errors::{TLS_REQUIRED, is_plaintext, session_error};
use rustls::Connection;

/// The plaintext of one write. This bounds the ciphertext that waits for a full socket.
const WRITE_BYTES_MAX: usize = 64 << 10;

#[derive(Debug)]
pub(crate) struct Session {
    connection: Connection,
    /// Plaintext bytes that are encrypted, but not yet reported as written.
    pub(crate) unreported_bytes: usize,
    /// Decrypted bytes that are not consumed yet.
    pub(crate) plaintext_bytes: usize,
    /// The last bytes for the other side are sent.
    is_closed: bool,
}

impl Session {
    /// The box keeps streams without TLS small.
    pub(crate) fn new(mut connection: Connection) -> Box<Session> {
        connection.set_buffer_limit(None);
        Box::new(Session {
            connection,
            unreported_bytes: 0,
            plaintext_bytes: 0,
            is_closed: false,
        })
    }

    pub(crate) fn handshake(&mut self, socket: &mut (impl Read + Write)) -> io::Result<()> {
        while self.exchange_handshake(socket)? {
            let processed = self.process();
            self.check(processed, socket)?;
        }
        Ok(())
    }

    /// The I/O of one step of the handshake. Returns false at its end. Otherwise [`Session::process`] must follow.
    pub(crate) fn exchange_handshake(&mut self, socket: &mut (impl Read + Write)) -> io::Result<bool> {
        self.flush(socket)?;
        if !self.connection.is_handshaking() {
            return Ok(false);
        }
        if self.connection.read_tls(socket)? > 0 {
            return Ok(true);
        }
        let text = format!(
            "the {} closed the connection during the TLS handshake",
            self.peer()
        );
        // Some libraries reject a certificate without an alert.
        let kind = if self.awaits_hello() {
            ErrorKind::UnexpectedEof
        } else {
            ErrorKind::InvalidData
        };
        Err(io::Error::new(kind, text))
    }

    pub(crate) fn wants_write(&self) -> bool {
        self.connection.wants_write()
    }

    /// Whether plaintext or `close_notify` waits in the session, where polling the socket cannot see it.
    pub(crate) fn has_buffered_input(&self) -> bool {
        !self.connection.wants_read()
    }

    /// Passes up to `bytes_max` bytes to `sink`, in pieces, and returns their count.
    pub(crate) fn read(
        &mut self,
        socket: &mut (impl Read + Write),
        bytes_max: usize,
        mut sink: impl FnMut(&[u8]),
    ) -> io::Result<usize> {
        while self.plaintext_bytes == 0 {
            if self.receive(socket)? == 0 {
                return Ok(0);
            }
        }
        let count = bytes_max.min(self.plaintext_bytes);
        let (mut reader, mut left) = (self.connection.reader(), count);
        while left > 0 {
            let chunk = reader.fill_buf()?;
            let length = chunk.len().min(left);
            assert!(
                length > 0,
                "the session holds the plaintext that it has announced"
            );
            sink(&chunk[..length]);
            reader.consume(length);
            left -= length;
        }
        self.plaintext_bytes -= count;
        Ok(count)
    }

    /// After `WouldBlock`, the next `bytes` must begin with the current ones.
    pub(crate) fn write(&mut self, socket: &mut impl Write, bytes: &[u8]) -> io::Result<usize> {
        if self.unreported_bytes == 0 {
            self.unreported_bytes = self
                .connection
                .writer()
                .write(&bytes[..bytes.len().min(WRITE_BYTES_MAX)])?;
        } else if bytes.len() < self.unreported_bytes {
            return Err(io::Error::other(
                "a blocked TLS write was retried with fewer bytes",
            ));
        }
        self.flush(socket)?;
        Ok(std::mem::take(&mut self.unreported_bytes))
    }

    /// Sends `close_notify`, unless a write is incomplete.
    pub(crate) fn close(&mut self, socket: &mut impl Write) -> io::Result<()> {
        if !self.is_closed && self.unreported_bytes == 0 && !self.connection.is_handshaking() {
            self.connection.send_close_notify();
            self.flush(socket)?;
        }
        self.is_closed = true;
        Ok(())
    }

    fn flush(&mut self, socket: &mut impl Write) -> io::Result<()> {
        while self.connection.wants_write() {
            if self.connection.write_tls(socket)? == 0 {
                return Err(ErrorKind::WriteZero.into());
            }
        }
        Ok(())
    }

    /// Reads once and decrypts all complete records. Returns the size of the ciphertext.
    fn receive(&mut self, socket: &mut (impl Read + Write)) -> io::Result<usize> {
        let count = self.connection.read_tls(socket)?;
        let processed = self.process();
        self.check(processed, socket).map(|()| count)
    }

    /// The computation for the records that have arrived. [`Session::check`] takes the result.
    pub(crate) fn process(&mut self) -> Result<(), rustls::Error> {
        self.plaintext_bytes = self.connection.process_new_packets()?.plaintext_bytes_to_read();
        Ok(())
    }

    pub(crate) fn check(
        &mut self,
        processed: Result<(), rustls::Error>,
        socket: &mut impl Write,
    ) -> io::Result<()> {
        let Err(error) = processed else { return Ok(()) };
        if !std::mem::replace(&mut self.is_closed, true) {
            // The other side gets the reason if the socket has room for it.
            let _ = if self.awaits_hello() && is_plaintext(&error) {
                // A Redis client shows this line. It would report an alert as a protocol error.
                socket.write_all(format!("-{TLS_REQUIRED}\r\n").as_bytes())
            } else {
                self.flush(socket)
            };
        }
        Err(session_error(&error, self.peer()))
    }

    fn awaits_hello(&self) -> bool {
        matches!(&self.connection, Connection::Server(server) if server.protocol_version().is_none())
    }

    fn peer(&self) -> &'static str {
        match self.connection {
            Connection::Client(_) => "server",
            Connection::Server(_) => "client",
        }
    }
}
