//! Counts the bytes that a process reads and writes. Unlike a duration, that cost is the same on every machine.

use std::ops::Sub;

/// The bytes of the `read` and `write` families of system calls, whether or not the page cache served them.
/// A socket's `recv` and `send` do not count.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct IoBytes {
    /// `rchar` in proc(5).
    pub read: u64,
    /// `wchar` in proc(5).
    pub written: u64,
}

impl IoBytes {
    /// The totals of all threads of a running process, and of the children that it has waited for.
    pub fn of(pid: u32) -> IoBytes {
        IoBytes::parse(&std::fs::read_to_string(format!("/proc/{pid}/io")).expect("the process runs"))
    }

    /// Takes the totals from a text that contains the lines of `/proc/PID/io`.
    pub fn parse(text: &str) -> IoBytes {
        let field = |name: &str| {
            let value = text
                .lines()
                .find_map(|line| line.strip_prefix(name)?.parse().ok());
            value.expect("the kernel counts I/O per task")
        };
        IoBytes {
            read: field("rchar: "),
            written: field("wchar: "),
        }
    }
}

impl Sub for IoBytes {
    type Output = IoBytes;

    fn sub(self, earlier: IoBytes) -> IoBytes {
        IoBytes {
            read: self.read - earlier.read,
            written: self.written - earlier.written,
        }
    }
}
