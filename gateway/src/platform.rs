//! The calls that differ between Linux and macOS.

use std::io;
use std::time::Duration;

use rustix::process::{Resource, getrlimit, setrlimit};
use socket2::Socket;

/// The hard limit of open files is usually infinite on macOS, which may refuse a soft limit above this one.
const MACOS_OPEN_MAX: u64 = 10_240;

/// Raises the limit of open files as far as the system allows.
pub(crate) fn raise_open_file_limit() -> io::Result<()> {
    let mut files = getrlimit(Resource::Nofile);
    files.current = match files.maximum {
        None if cfg!(target_os = "macos") => files.current.map(|current| current.max(MACOS_OPEN_MAX)),
        maximum => maximum,
    };
    Ok(setrlimit(Resource::Nofile, files)?)
}

pub(crate) fn open_file_limit() -> usize {
    let limit = getrlimit(Resource::Nofile).current;
    limit
        .and_then(|limit| limit.try_into().ok())
        .unwrap_or(usize::MAX)
}

/// Makes the kernel drop a connection whose peer has accepted no data for `timeout`.
#[cfg(target_os = "linux")]
pub(crate) fn set_user_timeout(socket: &Socket, timeout: Duration) -> io::Result<()> {
    socket.set_tcp_user_timeout(Some(timeout))
}

/// macOS lacks the option, so a client that has stopped reading keeps its connection.
#[cfg(target_os = "macos")]
pub(crate) fn set_user_timeout(_socket: &Socket, _timeout: Duration) -> io::Result<()> {
    Ok(())
}
