//! The real `idemd` as a child process, and a client that compares raw bytes.
//!
//! The helpers wait for events (the ready line, a log line, the exit), never for a fixed time.

#![allow(unreachable_pub, reason = "these helpers are shared by the tests")]

use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::path::Path;
use std::process::Command;

pub use idem_harness::process::client::encode_command as encode;
use idem_harness::process::{Daemon, Probe, ready};
pub use idem_harness::wait::TIMEOUT;
use rustix::process::Signal;

/// The exit code and output of a finished process.
#[derive(Debug)]
pub struct Exited {
    pub code: Option<i32>,
    pub stdout: String,
    pub stderr: String,
}

impl Exited {
    /// Asserts the exit code, and that stderr contains all `words`.
    pub fn check(&self, code: i32, words: &[&str]) {
        assert_eq!(self.code, Some(code), "{self:?}");
        for word in words {
            assert!(self.stderr.contains(word), "no {word:?} in {self:?}");
        }
    }
}

/// Runs `idemd` until it exits.
pub fn run(arguments: &[&str]) -> Exited {
    Server::spawn(arguments).wait()
}

/// Arguments that start a server in `dir` on a free port.
pub fn arguments<'a>(dir: &'a str, extra: &[&'a str]) -> Vec<&'a str> {
    [
        &["--port", "0", "--dir", dir, "--wal-segment-bytes", "1mb"],
        extra,
    ]
    .concat()
}

pub fn text(path: &Path) -> String {
    path.display().to_string()
}

/// The path, length and checksum of every file under `dir`, to prove that nothing changed. Ignores spare segments,
/// which a running server creates at any time.
pub fn contents(dir: &Path) -> Vec<(String, usize, u64)> {
    use std::hash::{DefaultHasher, Hasher};
    let mut all = Vec::new();
    for entry in std::fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            all.extend(contents(&path));
        } else if !text(&path).contains("/spare-") {
            let bytes = std::fs::read(&path).unwrap();
            let mut hasher = DefaultHasher::new();
            hasher.write(&bytes);
            all.push((text(&path), bytes.len(), hasher.finish()));
        }
    }
    all.sort();
    all
}

/// A running server; killed when dropped.
pub struct Server {
    process: Daemon,
    pub ready: String,
    pub address: SocketAddr,
}

impl Server {
    /// Starts on a free port and waits for the ready line.
    pub fn start(dir: &Path, extra: &[&str]) -> Server {
        Server::spawn(&arguments(&text(dir), extra)).wait_ready()
    }

    /// Like [`Server::start`], with a hard limit of `files` open descriptors.
    pub fn start_with_files(dir: &Path, files: usize, extra: &[&str]) -> Server {
        let script = format!("ulimit -n {files} && exec \"$0\" \"$@\"");
        let mut command = Command::new("sh");
        command.args(["-c", &script, env!("CARGO_BIN_EXE_idemd"), "--port", "0", "--dir"]);
        command.arg(dir).args(["--wal-segment-bytes", "1mb"]).args(extra);
        Server::run(command).wait_ready()
    }

    pub fn wait_ready(mut self) -> Server {
        self.ready = self.process.ready_line();
        self.address = field(&self.ready, "addr").parse().unwrap();
        self
    }

    /// Starts the process without waiting for the ready line.
    pub fn spawn(arguments: &[&str]) -> Server {
        let mut command = Command::new(env!("CARGO_BIN_EXE_idemd"));
        command.args(arguments);
        Server::run(command)
    }

    pub fn run(mut command: Command) -> Server {
        Server {
            process: Daemon::start(&mut command),
            ready: String::new(),
            address: SocketAddr::from(([127, 0, 0, 1], 0)),
        }
    }

    /// Waits for a log line that contains `word`.
    pub fn logged(&self, word: &str) -> String {
        self.process.logged(word)
    }

    /// Sends SIGSTOP and waits for its effect.
    pub fn pause(&self) {
        self.process.pause();
    }

    pub fn signal(&self, signal: Signal) {
        self.process.signal(signal);
    }

    /// Sends SIGTERM and waits for the exit.
    pub fn terminate(self) -> Exited {
        self.signal(Signal::TERM);
        self.wait()
    }

    /// Sends SIGKILL and waits for the exit.
    pub fn kill(self) {
        drop(self.process);
    }

    pub fn wait(&self) -> Exited {
        let Some(status) = self.process.wait_exit(TIMEOUT) else {
            panic!("the server did not exit: {}", self.process.stderr())
        };
        let read = Some(self.ready.clone()).filter(|line| !line.is_empty());
        let unread = std::iter::from_fn(|| self.process.next_line(TIMEOUT).ok());
        Exited {
            code: status.code(),
            stdout: read.into_iter().chain(unread).map(|line| line + "\n").collect(),
            stderr: self.process.stderr(),
        }
    }

    pub fn connect(&self) -> Client {
        Client::connect(self.address)
    }

    /// The number of open descriptors.
    pub fn descriptors(&self) -> usize {
        Probe::new(self.process.pid()).descriptors()
    }

    /// Resident bytes.
    pub fn resident(&self) -> u64 {
        Probe::new(self.process.pid()).resident_bytes()
    }
}

/// The value of `name=` in the ready line.
pub fn field<'a>(ready: &'a str, name: &str) -> &'a str {
    ready::field(ready, name).unwrap_or_else(|| panic!("no {name} in {ready:?}"))
}

/// A connection that sends and expects bytes.
pub struct Client(pub TcpStream);

impl Client {
    pub fn connect(address: SocketAddr) -> Client {
        let stream = TcpStream::connect(address).unwrap();
        stream.set_nodelay(true).unwrap();
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        stream.set_write_timeout(Some(TIMEOUT)).unwrap();
        Client(stream)
    }

    pub fn send(&mut self, bytes: &[u8]) {
        self.0.write_all(bytes).unwrap();
    }

    /// Sends one command as an array of bulk strings.
    pub fn command(&mut self, arguments: &[&[u8]]) {
        self.send(&encode(arguments));
    }

    /// Asserts that the next bytes equal `expected`.
    pub fn expect(&mut self, expected: &[u8]) {
        let mut bytes = vec![0; expected.len()];
        self.0.read_exact(&mut bytes).unwrap();
        assert_eq!(String::from_utf8_lossy(&bytes), String::from_utf8_lossy(expected));
    }

    /// Sends an inline command and compares the reply.
    pub fn check(&mut self, line: &str, expected: &str) {
        self.send(format!("{line}\r\n").as_bytes());
        self.expect(expected.as_bytes());
    }

    /// The next line, without CRLF.
    pub fn line(&mut self) -> String {
        let mut line = Vec::new();
        let mut byte = [0];
        while !line.ends_with(b"\r\n") {
            self.0.read_exact(&mut byte).unwrap();
            line.push(byte[0]);
        }
        line.truncate(line.len() - 2);
        String::from_utf8(line).unwrap()
    }

    /// The text of the next bulk string.
    pub fn bulk(&mut self) -> String {
        let bytes: usize = self.line().strip_prefix('$').unwrap().parse().unwrap();
        let mut text = vec![0; bytes + 2];
        self.0.read_exact(&mut text).unwrap();
        text.truncate(bytes);
        String::from_utf8(text).unwrap()
    }

    /// One field of INFO.
    pub fn info(&mut self, field: &str) -> String {
        self.send(b"INFO\r\n");
        let text = self.bulk();
        let mark = format!("{field}:");
        let value = text.lines().find_map(|line| line.strip_prefix(mark.as_str()));
        value.unwrap_or_else(|| panic!("no {field} in {text}")).to_owned()
    }

    /// Reads until the server closes or resets the connection.
    pub fn rest(&mut self) -> Vec<u8> {
        let mut all = Vec::new();
        let mut chunk = [0; 4096];
        loop {
            match self.0.read(&mut chunk) {
                Ok(0) => return all,
                Ok(count) => all.extend_from_slice(&chunk[..count]),
                Err(error) if error.kind() == std::io::ErrorKind::ConnectionReset => return all,
                Err(error) => panic!(
                    "the server did not close the connection: {error}; got {}",
                    String::from_utf8_lossy(&all)
                ),
            }
        }
    }

    pub fn finish(&self) {
        self.0.shutdown(Shutdown::Write).unwrap();
    }
}
