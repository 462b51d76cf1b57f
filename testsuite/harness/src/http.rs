//! HTTP/1.1 on blocking sockets, so that a test controls every byte.

#![allow(clippy::unwrap_used, reason = "a malformed message fails the test")]

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};

use crate::wait::TIMEOUT;

/// A request or a response.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Message {
    /// The request line or the status line.
    pub start: String,
    /// The names are in lower case.
    pub headers: Vec<(String, String)>,
    /// The body, without its framing.
    pub body: String,
}

impl Message {
    /// A POST of the user `ada` with this key.
    pub fn post(target: &str, key: &str, body: &str) -> Message {
        let start = format!("POST {target} HTTP/1.1");
        let message = Message {
            start,
            headers: Vec::new(),
            body: body.to_owned(),
        };
        message
            .set("host", "shop.example")
            .set("authorization", "Bearer ada")
            .set("idempotency-key", key)
    }

    /// Replaces the method of a request.
    pub fn method(mut self, method: &str) -> Message {
        self.start.replace_range(..self.start.find(' ').unwrap(), method);
        self
    }

    /// Removes a header.
    pub fn without(mut self, name: &str) -> Message {
        self.headers.retain(|(other, _)| other != name);
        self
    }

    /// Replaces a header.
    pub fn set(self, name: &str, value: &str) -> Message {
        self.without(name).append(name, value)
    }

    /// Adds a header, even if the message has one with this name.
    pub fn append(mut self, name: &str, value: &str) -> Message {
        self.headers.push((name.to_owned(), value.to_owned()));
        self
    }

    /// Joins repeated values with `|`.
    pub fn header(&self, name: &str) -> Option<String> {
        let values = self.headers.iter().filter(|(other, _)| other == name);
        values
            .map(|(_, value)| value.clone())
            .reduce(|all, value| format!("{all}|{value}"))
    }

    /// The status of a response.
    pub fn status(&self) -> u16 {
        self.start[9..12].parse().unwrap()
    }

    /// Whether a response has the replay marker.
    pub fn is_replay(&self) -> bool {
        self.header("idempotent-replayed").as_deref() == Some("true")
    }

    /// Asserts that this is a problem document with the status, and that it contains `words`.
    #[track_caller]
    pub fn assert_problem(&self, status: u16, words: &str) {
        assert!(self.status() == status && self.body.contains(words), "{self:?}");
        assert_eq!(self.header("content-type").unwrap(), "application/problem+json");
        let document: serde_json::Value = serde_json::from_str(&self.body).unwrap();
        assert_eq!(
            (&document["status"], &document["error"]["message"]),
            (&status.into(), &document["detail"])
        );
    }

    /// The head without `Content-Length` and without the final empty line.
    pub fn head(&self) -> String {
        let lines = self
            .headers
            .iter()
            .map(|(name, value)| format!("{name}: {value}\r\n"));
        lines.fold(format!("{}\r\n", self.start), |head, line| head + &line)
    }

    /// The whole message, with `Content-Length`.
    pub fn encode(&self) -> String {
        format!(
            "{}content-length: {}\r\n\r\n{}",
            self.head(),
            self.body.len(),
            self.body
        )
    }
}

/// One side of a connection.
pub struct Connection(pub BufReader<TcpStream>);

impl Connection {
    /// Wraps a connected socket, and limits each read.
    pub fn new(socket: TcpStream) -> Connection {
        socket.set_read_timeout(Some(TIMEOUT)).unwrap();
        socket.set_nodelay(true).unwrap();
        Connection(BufReader::new(socket))
    }

    /// Connects to a server.
    pub fn open(address: SocketAddr) -> io::Result<Connection> {
        TcpStream::connect(address).map(Connection::new)
    }

    /// Sends bytes as they are.
    pub fn write(&mut self, bytes: impl AsRef<[u8]>) -> io::Result<()> {
        self.0.get_mut().write_all(bytes.as_ref())
    }

    /// Sends a request, and reads its response.
    pub fn call(&mut self, request: &Message) -> io::Result<Message> {
        self.write(request.encode())?;
        self.read()
    }

    fn line(&mut self) -> io::Result<String> {
        let mut line = Vec::new();
        self.0.read_until(b'\n', &mut line)?;
        let line = line.strip_suffix(b"\r\n").ok_or(io::ErrorKind::UnexpectedEof)?;
        Ok(String::from_utf8_lossy(line).into_owned())
    }

    /// Reads a message without its body.
    pub fn read_head(&mut self) -> io::Result<Message> {
        let mut message = Message {
            start: self.line()?,
            ..Message::default()
        };
        while let Some((name, value)) = self.line()?.split_once(':') {
            message
                .headers
                .push((name.to_lowercase(), value.trim().to_owned()));
        }
        Ok(message)
    }

    /// Reads a whole message.
    pub fn read(&mut self) -> io::Result<Message> {
        let mut message = self.read_head()?;
        if message.header("transfer-encoding").is_some() {
            while let Some(chunk) = Some(self.read_chunk()?).filter(|chunk| !chunk.is_empty()) {
                message.body += &chunk;
            }
        } else if let Some(length) = message.header("content-length") {
            message.body = self.read_text(length.parse().unwrap())?;
        }
        Ok(message)
    }

    /// Reads one chunk of a body. The last one is empty.
    pub fn read_chunk(&mut self) -> io::Result<String> {
        let length = usize::from_str_radix(&self.line()?, 16).unwrap();
        let chunk = self.read_text(length)?;
        self.line().map(|_| chunk)
    }

    /// Reads `length` bytes of UTF-8.
    pub fn read_text(&mut self, length: usize) -> io::Result<String> {
        let mut bytes = vec![0; length];
        self.0.read_exact(&mut bytes)?;
        Ok(String::from_utf8(bytes).unwrap())
    }

    /// Waits until the other side closes, and returns what it has sent before.
    #[track_caller]
    pub fn read_until_closed(&mut self) -> Vec<u8> {
        let mut bytes = Vec::new();
        if let Err(error) = self.0.read_to_end(&mut bytes) {
            assert_eq!(error.kind(), io::ErrorKind::ConnectionReset);
        }
        bytes
    }
}
