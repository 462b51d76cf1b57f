//! Connects to the addresses of one name in parallel.

use std::io::{self, ErrorKind};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;
use socket2::{Domain, Socket, Type};

/// The lead of each address over the next one. A healthy first address usually needs no second socket.
const STAGGER: Duration = Duration::from_millis(20);

/// Returns the first connection, in non-blocking mode. The error is that of the first address.
pub(crate) fn connect_any(
    addresses: &[SocketAddr],
    timeout: Duration,
    is_cancelled: &dyn Fn() -> bool,
) -> io::Result<(TcpStream, SocketAddr)> {
    let (began, mut waiting) = (Instant::now(), addresses.iter().copied());
    let (mut attempts, mut first_error) = (Vec::new(), None);
    let mut note = |address, error| {
        if addresses.first() == Some(&address) {
            first_error = Some(error);
        }
    };
    loop {
        if let Some(address) = waiting.next() {
            match begin(address) {
                Ok(socket) => attempts.push((socket, address)),
                Err(error) => {
                    note(address, error);
                    continue;
                }
            }
        }
        if is_cancelled() {
            return Err(ErrorKind::Interrupted.into());
        }
        if attempts.is_empty() {
            break;
        }
        // Checked before the poll, so that a process that was suspended first takes a finished connection.
        let is_overdue = began.elapsed() >= timeout;
        match first_finished(&attempts)? {
            Some(index) => {
                let (socket, address) = attempts.remove(index);
                match socket.take_error()? {
                    None => return Ok((socket.into(), address)),
                    Some(error) => note(address, error),
                }
            }
            None if is_overdue => break,
            None => {}
        }
    }
    Err(first_error.unwrap_or_else(|| io::Error::new(ErrorKind::TimedOut, "the connection timed out")))
}

fn begin(address: SocketAddr) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
    socket.set_nonblocking(true)?;
    match socket.connect(&address.into()) {
        Err(error) if Errno::from_io_error(&error) != Some(Errno::INPROGRESS) => Err(error),
        _ => Ok(socket),
    }
}

fn first_finished(attempts: &[(Socket, SocketAddr)]) -> io::Result<Option<usize>> {
    let mut polled = Vec::from_iter(
        attempts
            .iter()
            .map(|(socket, _)| PollFd::new(socket, PollFlags::OUT)),
    );
    match poll(&mut polled, Timespec::try_from(STAGGER).ok().as_ref()) {
        Ok(_) | Err(Errno::INTR) => Ok(polled.iter().position(|entry| !entry.revents().is_empty())),
        Err(errno) => Err(errno.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_address_connects_and_only_the_first_one_proves_a_refusal() {
        let bind = || {
            let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
            socket
                .bind(&SocketAddr::from(([127, 0, 0, 1], 0)).into())
                .unwrap();
            (socket.local_addr().unwrap().as_socket().unwrap(), socket)
        };
        let [(closed, _reserved), (open, listener), (silent, full)] = [(); 3].map(|()| bind());
        listener.listen(8).and_then(|()| full.listen(0)).unwrap();
        let timeout = Duration::from_millis(200);
        let _queue = Vec::from_iter(std::iter::from_fn(|| {
            TcpStream::connect_timeout(&silent, timeout).ok()
        }));
        let connect = |addresses: &[SocketAddr]| {
            let connected = connect_any(addresses, timeout, &|| false);
            connected
                .map(|(_, address)| address)
                .map_err(|error| error.kind())
        };
        assert_eq!(connect(&[silent, closed, open]), Ok(open));
        assert_eq!(connect(&[closed, silent]), Err(ErrorKind::ConnectionRefused));
        assert_eq!(connect(&[silent, closed]), Err(ErrorKind::TimedOut));
    }
}
