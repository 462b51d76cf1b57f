//! The calls that differ between Linux and macOS. macOS is only for development, so it does without the tuning, the
//! process statistics, and a shutdown's wait for untransmitted replies.

pub(crate) use self::system::{
    BOOT_CLOCK, PEER_HUNG_UP, block_writes_until_transmitted, lower_thread_priority, read_proc,
    use_small_pages,
};

#[cfg(target_os = "linux")]
mod system {
    use std::io;

    use rustix::event::PollFlags;
    use rustix::process::{getpriority_process, setpriority_process};
    use rustix::time::ClockId;
    use socket2::Socket;

    /// A monotonic clock that also advances while the machine sleeps.
    pub(crate) const BOOT_CLOCK: ClockId = ClockId::Boottime;

    /// The event of a socket whose peer has closed its sending side, even behind unread input.
    pub(crate) const PEER_HUNG_UP: PollFlags = PollFlags::RDHUP;

    /// Makes a TCP socket writable only while the kernel has transmitted all of its bytes.
    pub(crate) fn block_writes_until_transmitted(socket: &Socket) -> io::Result<()> {
        socket.set_tcp_notsent_lowat(1)
    }

    /// Adds `nicer` to the nice value of the calling thread, if the kernel allows it.
    pub(crate) fn lower_thread_priority(nicer: i32) {
        let thread = Some(rustix::thread::gettid());
        let _ = getpriority_process(thread).and_then(|nice| setpriority_process(thread, nice + nicer));
    }

    /// The text of a file below `/proc`. It is empty if the file is unreadable.
    pub(crate) fn read_proc(name: &str) -> String {
        std::fs::read_to_string(format!("/proc/{name}")).unwrap_or_default()
    }

    /// Disables transparent huge pages, as Redis does. Faulting in a 2 MiB page stalled all clients for 5 ms on a virtual
    /// machine.
    pub(crate) fn use_small_pages() {
        if let Err(error) = rustix::thread::disable_transparent_huge_pages(true) {
            tracing::debug!("cannot disable transparent huge pages: {error}");
        }
    }
}

#[cfg(target_os = "macos")]
mod system {
    use std::io;

    use rustix::event::PollFlags;
    use rustix::time::ClockId;
    use socket2::Socket;

    /// Unlike on Linux, `CLOCK_MONOTONIC` counts sleep. `Instant` reads another clock, which does not.
    pub(crate) const BOOT_CLOCK: ClockId = ClockId::Monotonic;

    pub(crate) const PEER_HUNG_UP: PollFlags = PollFlags::HUP;

    pub(crate) fn block_writes_until_transmitted(_socket: &Socket) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// A nice value would apply to the whole process.
    pub(crate) fn lower_thread_priority(_nicer: i32) {}

    pub(crate) fn read_proc(_name: &str) -> String {
        String::new()
    }

    pub(crate) fn use_small_pages() {}
}
