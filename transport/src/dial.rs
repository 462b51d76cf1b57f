//! Opens links to other nodes. Replicas, voters and `walctl fetch` all follow these steps:
//!
//! 1. With TLS, verify that the node's certificate names the dialed host. No password is sent before that.
//! 2. With a password, send `AUTH [user] password` and wait for the reply.
//! 3. Send `IDEMREPL 1` and wait for `+OK`.
//!
//! A failed AUTH matters only if step 3 fails too. Nodes can therefore get their passwords and users one at a time.

use std::fmt;
use std::io::{self, ErrorKind, Read, Write};
use std::net::TcpStream;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use crate::certificates::Tls;
use crate::explain::looks_like_tls;
use crate::stream::Stream;

const REPLY_BYTES_MAX: usize = 512;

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

/// The TLS settings and the credentials for outgoing links. Clones share them. The default uses neither.
#[derive(Clone, Debug, Default)]
pub struct Dialer {
    tls: Option<Tls>,
    login: Arc<Mutex<Login>>,
}

impl Dialer {
    /// Links use TLS if `tls` is given.
    pub fn new(tls: Option<Tls>, login: Login) -> Dialer {
        Dialer {
            tls,
            login: Arc::new(Mutex::new(login)),
        }
    }

    /// Replaces the credentials for new links.
    pub fn set_login(&self, login: Login) {
        *self.login() = login;
    }

    fn login(&self) -> MutexGuard<'_, Login> {
        self.login.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Turns a connection to `host` into a link, and returns it in non-blocking mode. Each step blocks for up to `timeout`.
    ///
    /// # Errors
    /// `PermissionDenied` if the node refuses the link, `InvalidData` if TLS fails, and `Interrupted` once `is_cancelled`
    /// returns true.
    pub fn open_link(
        &self,
        socket: TcpStream,
        host: &str,
        timeout: Duration,
        is_cancelled: &dyn Fn() -> bool,
    ) -> io::Result<Stream> {
        socket.set_nonblocking(false)?;
        socket.set_nodelay(true)?;
        socket.set_read_timeout(Some(CHECK_EVERY))?;
        socket.set_write_timeout(Some(timeout))?;
        let mut stream = Stream::connect(socket, self.tls.as_ref(), host, timeout)?;
        let mut call = |words: &[&str]| {
            // A node that has closed the connection may have sent its reason first, so only the read reports errors.
            let _ = stream.write_all(encode(words).as_bytes());
            read_ok(&mut stream, timeout, is_cancelled)
        };
        let Login { user, password } = self.login().clone();
        let logged_in = match (user.as_str(), password.as_str()) {
            (_, "") => Ok(()),
            ("", _) => call(&["AUTH", &password]),
            _ => call(&["AUTH", &user, &password]),
        };
        match logged_in {
            Ok(()) => call(&["IDEMREPL", "1"])?,
            Err(error) if error.kind() == ErrorKind::PermissionDenied => {
                call(&["IDEMREPL", "1"]).map_err(|_| without_quotes(&error))?;
            }
            Err(error) => return Err(error),
        }
        stream.socket().set_nonblocking(true)?;
        Ok(stream)
    }
}

fn encode(words: &[&str]) -> String {
    let bulks: String = words
        .iter()
        .map(|word| format!("${}\r\n{word}\r\n", word.len()))
        .collect();
    format!("*{}\r\n{bulks}", words.len())
}

/// Reads single bytes, because the link's first message can follow the reply at once.
fn read_ok(stream: &mut Stream, timeout: Duration, is_cancelled: &dyn Fn() -> bool) -> io::Result<()> {
    let (began, mut line, mut byte) = (Instant::now(), Vec::new(), [0]);
    while !line.ends_with(b"\n") && line.len() < REPLY_BYTES_MAX && !looks_like_tls(&line) {
        // Checked before the read, so that a process that was suspended first reads what has arrived.
        let is_overdue = began.elapsed() >= timeout;
        match stream.read(&mut byte) {
            Ok(0) => {
                return Err(io::Error::new(
                    ErrorKind::UnexpectedEof,
                    "the other node closed the connection",
                ));
            }
            Ok(_) => line.extend(byte),
            Err(error) if !matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => {
                return Err(error);
            }
            Err(_) if is_cancelled() => return Err(ErrorKind::Interrupted.into()),
            Err(_) if is_overdue => {
                return Err(io::Error::new(
                    ErrorKind::TimedOut,
                    format!("the other node sent no data for {timeout:?}"),
                ));
            }
            Err(_) => {}
        }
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
        "this port requires TLS".to_owned()
    } else {
        String::from_utf8_lossy(reply).replace(char::is_control, "")
    };
    let advice = match text.split(' ').next() {
        Some("-NOAUTH" | "-WRONGPASS") => {
            "; check primaryuser and primaryauth, or the login options of walctl fetch"
        }
        Some("-NOPERM") => "; the link needs a user with +idemrepl",
        _ if text.ends_with("requires TLS") => "; set tls-replication, or pass --tls to walctl fetch",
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
