//! The wake-up of a thread that waits in `poll`: an eventfd on Linux, and a pair of sockets on macOS.

use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

/// A descriptor that is readable from [`Wakeup::signal`] until [`Wakeup::clear`]. No method blocks.
#[derive(Debug)]
pub(crate) struct Wakeup {
    reader: OwnedFd,
    /// `None` for an eventfd, which is its own writer.
    writer: Option<OwnedFd>,
}

impl Wakeup {
    #[cfg(target_os = "linux")]
    pub(crate) fn new() -> io::Result<Wakeup> {
        use rustix::event::{EventfdFlags, eventfd};

        Ok(Wakeup {
            reader: eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?,
            writer: None,
        })
    }

    #[cfg(target_os = "macos")]
    pub(crate) fn new() -> io::Result<Wakeup> {
        let (reader, writer) = std::os::unix::net::UnixStream::pair()?;
        reader.set_nonblocking(true)?;
        writer.set_nonblocking(true)?;
        Ok(Wakeup {
            reader: reader.into(),
            writer: Some(writer.into()),
        })
    }

    /// Call this at most once between two calls of [`Wakeup::clear`], because sockets do not merge their signals.
    pub(crate) fn signal(&self) {
        let writer = self.writer.as_ref().unwrap_or(&self.reader);
        // The write fails only if the descriptor is full, and it is readable in that case.
        let _ = rustix::io::write(writer, &1_u64.to_ne_bytes());
    }

    pub(crate) fn clear(&self) {
        let _ = rustix::io::read(&self.reader, &mut [0_u8; 8]);
    }
}

impl AsFd for Wakeup {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.reader.as_fd()
    }
}
