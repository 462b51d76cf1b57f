//! A minimal blocking RESP client without retries or reconnects.

use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use idem_protocol::resp::ProtocolError;
use idem_protocol::resp::value::{ReplyDecoder, Value};
use idem_transport::{Stream, Tls};

use crate::wait::TIMEOUT;

/// Why no reply arrived. The command may or may not have taken effect.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// The server closed the connection or was killed.
    #[error("the connection was closed")]
    Closed,
    /// No reply arrived within the timeout.
    #[error("no reply within the timeout")]
    Timeout,
    /// The socket failed in another way.
    #[error("the socket failed: {0}")]
    Io(#[source] io::Error),
    /// The received bytes are not valid RESP.
    #[error("malformed reply: {0}")]
    Protocol(ProtocolError),
}

/// One connection.
#[derive(Debug)]
pub struct Client {
    stream: Stream,
    server_address: SocketAddr,
    decoder: ReplyDecoder,
    timeout: Duration,
}

impl Client {
    /// Connects. The connect and each reply time out after [`TIMEOUT`].
    pub fn connect(address: SocketAddr) -> io::Result<Client> {
        Client::connect_with(address, None)
    }

    /// Like [`Client::connect`], with optional TLS.
    pub fn connect_with(address: SocketAddr, tls: Option<&Tls>) -> io::Result<Client> {
        let stream = TcpStream::connect_timeout(&address, TIMEOUT)?;
        stream.set_nodelay(true)?;
        Stream::connect(stream, tls, &address.ip().to_string(), TIMEOUT)
            .map(|stream| Client::new(stream, address))
    }

    fn new(stream: Stream, server_address: SocketAddr) -> Client {
        Client {
            stream,
            server_address,
            decoder: ReplyDecoder::new(),
            timeout: TIMEOUT,
        }
    }

    /// The address that the client has connected to.
    pub fn server_address(&self) -> SocketAddr {
        self.server_address
    }

    /// Sets the timeout of [`Client::receive`].
    pub fn set_timeout(&mut self, timeout: Duration) {
        self.timeout = timeout;
    }

    /// Sends one command and waits for its reply.
    pub fn call(&mut self, args: &[&[u8]]) -> Result<Value, ClientError> {
        self.send(args)?;
        self.receive()
    }

    /// Splits `words` at whitespace, sends the command and returns its reply. Panics when no reply arrives.
    pub fn ask(&mut self, words: &str) -> Value {
        let args: Vec<&[u8]> = words.split_ascii_whitespace().map(str::as_bytes).collect();
        self.call(&args)
            .unwrap_or_else(|error| panic!("`{words}`: {error}"))
    }

    /// A numeric field of INFO. Panics when the field is missing or not a number.
    pub fn info(&mut self, field: &str) -> u64 {
        let reply = self.ask("INFO");
        let text = String::from_utf8_lossy(reply.as_bytes().expect("INFO is text"));
        text.lines()
            .find_map(|line| line.strip_prefix(field)?.strip_prefix(':')?.parse().ok())
            .unwrap_or_else(|| panic!("INFO has no numeric field {field}:\n{text}"))
    }

    /// Sends one command without waiting.
    pub fn send(&mut self, args: &[&[u8]]) -> Result<(), ClientError> {
        self.send_raw(&encode_command(args))
    }

    /// Sends raw bytes.
    pub fn send_raw(&mut self, bytes: &[u8]) -> Result<(), ClientError> {
        crate::stall::stall_sometimes();
        self.stream.write_all(bytes).map_err(classify)
    }

    /// The next reply.
    pub fn receive(&mut self) -> Result<Value, ClientError> {
        let end = Instant::now() + self.timeout;
        let mut buffer = [0; 64 << 10];
        loop {
            if let Some(value) = self.decoder.next().map_err(ClientError::Protocol)? {
                return Ok(value);
            }
            let left = end.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return Err(ClientError::Timeout);
            }
            self.stream
                .socket()
                .set_read_timeout(Some(left))
                .map_err(ClientError::Io)?;
            match self.stream.read(&mut buffer) {
                Ok(0) => return Err(ClientError::Closed),
                Ok(count) => self.decoder.push(&buffer[..count]),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(classify(error)),
            }
        }
    }

    /// Shuts down the sending side. Replies can still arrive.
    pub fn finish_sending(&mut self) -> Result<(), ClientError> {
        self.stream
            .socket()
            .shutdown(Shutdown::Write)
            .map_err(ClientError::Io)
    }
}

/// Encodes a command as a RESP array of bulk strings.
pub fn encode_command(args: &[&[u8]]) -> Vec<u8> {
    let mut out = format!("*{}\r\n", args.len()).into_bytes();
    for arg in args {
        out.extend_from_slice(format!("${}\r\n", arg.len()).as_bytes());
        out.extend_from_slice(arg);
        out.extend_from_slice(b"\r\n");
    }
    out
}

fn classify(error: io::Error) -> ClientError {
    match error.kind() {
        io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut => ClientError::Timeout,
        io::ErrorKind::ConnectionReset | io::ErrorKind::BrokenPipe | io::ErrorKind::ConnectionAborted => {
            ClientError::Closed
        }
        _ => ClientError::Io(error),
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net::TcpListener;
    use std::time::Duration;

    use idem_protocol::resp::value::Value;

    use super::{Client, ClientError};

    /// Sends `request` to a fake server that writes `reply` byte by byte and then closes.
    fn check(
        request: &[&[u8]],
        on_the_wire: &'static [u8],
        reply: &'static [u8],
    ) -> Vec<Result<Value, ClientError>> {
        let listener = TcpListener::bind(("127.0.0.1", 0)).unwrap();
        let address = listener.local_addr().unwrap();
        let server = std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            let mut found = vec![0; on_the_wire.len()];
            stream.read_exact(&mut found).unwrap();
            assert_eq!(found, on_the_wire);
            for byte in reply {
                stream.write_all(&[*byte]).unwrap();
            }
        });
        let mut client = Client::connect(address).unwrap();
        client.send(request).unwrap();
        let replies = (0..2).map(|_| client.receive()).collect();
        server.join().unwrap();
        replies
    }

    #[test]
    fn a_split_reply_is_decoded_before_the_close() {
        let replies = check(
            &[b"GET", b"\r\n"],
            b"*2\r\n$3\r\nGET\r\n$2\r\n\r\n\r\n",
            b"$1\r\na\r\n",
        );
        assert!(matches!(&replies[0], Ok(Value::Bulk(bytes)) if bytes == b"a"));
        assert!(matches!(&replies[1], Err(ClientError::Closed)));
    }

    #[test]
    fn a_missing_reply_times_out() {
        let listener = TcpListener::bind(("127.0.0.1", 0)).unwrap();
        let mut client = Client::connect(listener.local_addr().unwrap()).unwrap();
        client.set_timeout(Duration::from_millis(20));
        assert!(matches!(client.receive(), Err(ClientError::Timeout)));
    }
}
