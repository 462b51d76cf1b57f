//! The file of the Unix socket.

use std::fs::{self, Permissions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{FileTypeExt, MetadataExt, PermissionsExt};
use std::os::unix::net::UnixDatagram;
use std::path::{Path, PathBuf};

use rustix::io::Errno;
use socket2::{Domain, SockAddr, Socket, Type};

/// Removes the file on drop, unless another process has replaced it. Drop it before its socket, which pins the inode.
pub(crate) struct SocketFile {
    path: PathBuf,
    inode: u64,
}

impl Drop for SocketFile {
    fn drop(&mut self) {
        if fs::symlink_metadata(&self.path).is_ok_and(|file| file.ino() == self.inode) {
            // The next start removes a file that remains.
            let _ = fs::remove_file(&self.path);
        }
    }
}

/// Binds `path`. The socket does not listen yet, so no client can connect before `mode` applies.
pub(crate) fn bind(path: &Path, mode: u32) -> io::Result<(SocketFile, Socket)> {
    let address = SockAddr::unix(path).map_err(|_| io::Error::other("the path exceeds 107 bytes"))?;
    remove_stale(path)?;
    let socket = Socket::new(Domain::UNIX, Type::STREAM, None)?;
    socket.set_nonblocking(true)?;
    socket.bind(&address)?;
    let file = SocketFile {
        path: path.to_owned(),
        inode: fs::symlink_metadata(path)?.ino(),
    };
    fs::set_permissions(path, Permissions::from_mode(mode))?;
    Ok((file, socket))
}

/// Removes the socket file of a killed process, and no other file.
fn remove_stale(path: &Path) -> io::Result<()> {
    let file = match fs::symlink_metadata(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        result => result?,
    };
    if !file.file_type().is_socket() {
        return Err(io::Error::other(
            "the file exists and is not a socket; choose another path",
        ));
    }
    // A server in recovery refuses streams, as a stale file does. Only a stale file refuses a datagram socket.
    match UnixDatagram::unbound()?.connect(path) {
        Err(error) if error.kind() == ErrorKind::ConnectionRefused => fs::remove_file(path),
        Err(error) if Errno::from_io_error(&error) != Some(Errno::PROTOTYPE) => Err(error),
        _ => Err(io::Error::other(
            "another process uses the socket; choose another path",
        )),
    }
}
