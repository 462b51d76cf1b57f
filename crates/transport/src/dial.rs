//! Opens links to other nodes. Replicas, voters and `walctl fetch` all follow these steps:
//!
//! 1. Connect to the host's addresses in parallel. The table in `names` has them.
//! 2. With TLS, verify that the node's certificate names the dialed host. No password is sent before that.
//! 3. On a peer port, prove the cluster's secret. On a client port, send `AUTH [user] password` if there is a password,
//!    and then `IDEMREPL 1`.
//!
//! A failed AUTH matters only if IDEMREPL fails too. Nodes can therefore get their passwords and users one at a time.

use std::fmt;
use std::io::{self, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use idem_tls_errors::{TLS_REQUIRED, looks_like_tls};

use crate::Address;
use crate::certificates::Tls;
use crate::connect::connect_any;
use crate::names::Names;
use crate::peer::{Handshake, PEER_MAGIC, PeerAuth};
use crate::stream::Stream;

const REPLY_BYTES_MAX: usize = 512;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// A new attempt notices the end of a partition sooner than TCP's retransmission does.
const PEER_CONNECT_TIMEOUT: Duration = Duration::from_millis(500);

/// The interval at which a wait for a reply checks whether the caller still wants the link.
const CHECK_EVERY: Duration = Duration::from_millis(100);

/// The credentials for outgoing links. `Debug` omits the password.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Login {
    /// Empty for the default user.
    pub user: String,
    /// Empty if links do not log in.
    pub password: String,
}

impl fmt::Debug for Login {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("Login")
            .field("user", &self.user)
            .finish_non_exhaustive()
    }
}

/// The TLS settings, the credentials and the table of addresses for outgoing links. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct Dialer {
    tls: Option<Tls>,
    login: Arc<Mutex<Login>>,
    names: Names,
    /// Links go to this peer port instead of the client port.
    peer: Option<(u16, PeerAuth)>,
}

impl Dialer {
    /// Links use TLS if `tls` is given.
    pub fn new(tls: Option<Tls>, login: Login) -> Dialer {
        Dialer {
            tls,
            login: Arc::new(Mutex::new(login)),
            ..Dialer::default()
        }
    }

    /// A dialer for the node with this peer port. It shares the table of addresses.
    #[must_use]
    pub fn to_peer_port(&self, port: u16, auth: &PeerAuth) -> Dialer {
        Dialer {
            peer: Some((port, auth.clone())),
            ..self.clone()
        }
    }

    /// Replaces the credentials for new links to client ports.
    pub fn set_login(&self, login: Login) {
        *self.login() = login;
    }

    fn login(&self) -> MutexGuard<'_, Login> {
        self.login.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Begins to look up a host that a later link may need.
    pub fn prepare(&self, address: &Address) {
        // The link repeats the attempt, and reports its error.
        let _ = self.names.watch(&address.host);
    }

    /// Opens a link to the node at `address`, and returns it in non-blocking mode. Each step blocks for up to `timeout`.
    ///
    /// # Errors
    /// `PermissionDenied` if the node refuses the link, `InvalidData` if TLS fails, and `Interrupted` once `is_cancelled`
    /// returns true. From a peer port, `ConnectionRefused` means that no process listens.
    pub fn open_link(
        &self,
        address: &Address,
        timeout: Duration,
        is_cancelled: &dyn Fn() -> bool,
    ) -> io::Result<Stream> {
        let wait = Wait {
            timeout,
            is_cancelled,
        };
        let host = &address.host;
        let (socket, reached) = self
            .connect(address, wait)
            .inspect_err(|_| self.names.failed(host, None))?;
        let opened = self.secure(socket, address, wait).and_then(|mut stream| {
            match &self.peer {
                Some((_, auth)) => prove(&mut stream, auth.handshake(Some(address))?, wait)?,
                None => self.begin_link(&mut stream, wait)?,
            }
            stream.socket().set_nonblocking(true)?;
            Ok(stream)
        });
        match opened {
            Ok(_) => self.names.succeeded(host, reached),
            Err(_) => self.names.failed(host, Some(reached)),
        }
        opened
    }

    fn connect(&self, address: &Address, wait: Wait<'_>) -> io::Result<(TcpStream, SocketAddr)> {
        let (port, timeout) = match self.peer {
            Some((port, _)) => (port, PEER_CONNECT_TIMEOUT),
            None => (address.port, CONNECT_TIMEOUT),
        };
        let began = Instant::now();
        loop {
            match self.names.get(&address.host, port, CHECK_EVERY)? {
                Some(addresses) => return connect_any(&addresses, timeout, wait.is_cancelled),
                None if (wait.is_cancelled)() => return Err(ErrorKind::Interrupted.into()),
                None if began.elapsed() >= wait.timeout => {
                    return Err(io::Error::new(ErrorKind::TimedOut, "the name lookup timed out"));
                }
                None => {}
            }
        }
    }

    fn secure(&self, socket: TcpStream, address: &Address, wait: Wait<'_>) -> io::Result<Stream> {
        socket.set_nonblocking(false)?;
        socket.set_nodelay(true)?;
        socket.set_read_timeout(Some(CHECK_EVERY))?;
        socket.set_write_timeout(Some(wait.timeout))?;
        Stream::connect(socket, self.tls.as_ref(), &address.host, wait.timeout)
    }

    fn log_in(&self, stream: &mut Stream, wait: Wait<'_>) -> io::Result<()> {
        let Login { user, password } = self.login().clone();
        match (user.as_str(), password.as_str()) {
            (_, "") => Ok(()),
            ("", _) => call(stream, &["AUTH", &password], wait),
            _ => call(stream, &["AUTH", &user, &password], wait),
        }
    }

    fn begin_link(&self, stream: &mut Stream, wait: Wait<'_>) -> io::Result<()> {
        match self.log_in(stream, wait) {
            Ok(()) => call(stream, &["IDEMREPL", "1"], wait),
            Err(error) if error.kind() == ErrorKind::PermissionDenied => {
                call(stream, &["IDEMREPL", "1"], wait).map_err(|_| without_quotes(&error))
            }
            Err(error) => Err(error),
        }
    }
}

fn call(stream: &mut Stream, words: &[&str], wait: Wait<'_>) -> io::Result<()> {
    // A node that has closed the connection may have sent its reason first, so only the read reports errors.
    let _ = stream.write_all(encode(words).as_bytes());
    read_ok(stream, wait)
}

/// The limits of one step.
#[derive(Clone, Copy)]
struct Wait<'a> {
    timeout: Duration,
    is_cancelled: &'a dyn Fn() -> bool,
}

impl Wait<'_> {
    /// Reads at least one byte, for a step that `began` earlier.
    fn read(self, stream: &mut Stream, buffer: &mut [u8], began: Instant) -> io::Result<usize> {
        loop {
            // Checked before the read, so that a process that was suspended first reads what has arrived.
            let is_overdue = began.elapsed() >= self.timeout;
            match stream.read(buffer) {
                Ok(0) => {
                    let text = "the other node closed the connection";
                    return Err(io::Error::new(ErrorKind::UnexpectedEof, text));
                }
                Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => {}
                result => return result,
            }
            if (self.is_cancelled)() {
                return Err(ErrorKind::Interrupted.into());
            }
            if is_overdue {
                let text = format!("the other node sent no data for {:?}", self.timeout);
                return Err(io::Error::new(ErrorKind::TimedOut, text));
            }
        }
    }
}

fn prove(stream: &mut Stream, mut handshake: Handshake, wait: Wait<'_>) -> io::Result<()> {
    let began = Instant::now();
    while handshake.wanted_bytes() > 0 {
        // As in `log_in`, only the read reports errors.
        let _ = stream.write_all(&handshake.take_output());
        let mut buffer = vec![0; handshake.wanted_bytes()];
        let count = wait.read(stream, &mut buffer, began)?;
        handshake.receive(&buffer[..count])?;
    }
    Ok(())
}

fn encode(words: &[&str]) -> String {
    let bulks: String = words
        .iter()
        .map(|word| format!("${}\r\n{word}\r\n", word.len()))
        .collect();
    format!("*{}\r\n{bulks}", words.len())
}

/// Reads single bytes, because the link's first message can follow the reply at once.
fn read_ok(stream: &mut Stream, wait: Wait<'_>) -> io::Result<()> {
    let (began, mut line, mut byte) = (Instant::now(), Vec::new(), [0]);
    while !line.ends_with(b"\n")
        && line.len() < REPLY_BYTES_MAX
        && !looks_like_tls(&line)
        && line != PEER_MAGIC
    {
        wait.read(stream, &mut byte, began)?;
        line.extend(byte);
    }
    if line == b"+OK\r\n" {
        return Ok(());
    }
    // A loading node needs no operator, like a node that does not listen yet.
    let kind = if line.starts_with(b"-LOADING ") {
        ErrorKind::ConnectionRefused
    } else {
        ErrorKind::PermissionDenied
    };
    Err(io::Error::new(kind, explain(&line)))
}

fn explain(reply: &[u8]) -> String {
    let text = if looks_like_tls(reply) {
        format!("-{TLS_REQUIRED}")
    } else {
        String::from_utf8_lossy(reply).replace(char::is_control, "")
    };
    let advice = match text.split(' ').next() {
        Some("-NOAUTH" | "-WRONGPASS") => {
            "; check primaryuser and primaryauth, or the login options of walctl"
        }
        Some("-NOTLS") => "; set tls-replication, or pass --tls to walctl",
        Some("-NOPERM") => "; the link needs a user with +idemrepl",
        _ if reply == PEER_MAGIC => return "this is a peer port; use the node's client port".to_owned(),
        _ => "",
    };
    format!("{}{advice}", text.trim_end_matches('.'))
}

/// A server that does not know AUTH quotes the arguments in its reply.
fn without_quotes(error: &io::Error) -> io::Error {
    let text = error.to_string();
    io::Error::new(
        error.kind(),
        text.split(['\'', '"', '`']).next().unwrap_or_default(),
    )
}
