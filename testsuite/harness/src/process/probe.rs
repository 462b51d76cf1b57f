//! Resource usage of a process from `/proc`, and the descriptor limit.

use std::fs;
use std::path::PathBuf;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Reads the resource usage of one process.
#[derive(Clone, Copy, Debug)]
pub struct Probe {
    pid: u32,
}

impl Probe {
    /// The process must belong to the same user.
    pub fn new(pid: u32) -> Probe {
        Probe { pid }
    }

    /// Resident bytes now.
    pub fn resident_bytes(&self) -> u64 {
        self.status("VmRSS:") * 1024
    }

    /// Resident bytes without mapped files, such as the program's code, which the kernel loads and drops as it likes.
    pub fn anonymous_bytes(&self) -> u64 {
        self.status("RssAnon:") * 1024
    }

    /// Peak resident bytes since [`Probe::reset_peak`].
    pub fn peak_bytes(&self) -> u64 {
        self.status("VmHWM:") * 1024
    }

    /// Resets the peak to the current resident size.
    pub fn reset_peak(&self) {
        // See `clear_refs` in proc(5).
        fs::write(format!("/proc/{}/clear_refs", self.pid), "5").expect("clear_refs is writable");
    }

    /// The number of open descriptors.
    pub fn descriptors(&self) -> usize {
        fs::read_dir(format!("/proc/{}/fd", self.pid))
            .expect("the fd directory is readable")
            .count()
    }

    /// What each open descriptor refers to: a path, or a name such as `socket:[1234]`.
    pub fn descriptor_targets(&self) -> Vec<PathBuf> {
        fs::read_dir(format!("/proc/{}/fd", self.pid))
            .expect("the fd directory is readable")
            // The process may close a descriptor while this runs.
            .filter_map(|entry| fs::read_link(entry.ok()?.path()).ok())
            .collect()
    }

    /// The number of threads.
    pub fn threads(&self) -> u64 {
        self.status("Threads:")
    }

    fn status(&self, name: &str) -> u64 {
        let text = fs::read_to_string(format!("/proc/{}/status", self.pid)).expect("the process is running");
        let number = text.lines().find_map(|line| {
            line.strip_prefix(name)?
                .split_whitespace()
                .next()?
                .parse::<u64>()
                .ok()
        });
        number.unwrap_or_else(|| panic!("no {name} in {text}"))
    }
}

/// Raises the soft descriptor limit to the hard limit and returns the result. Child processes inherit the limit.
pub fn raise_open_files_limit() -> u64 {
    let limit = getrlimit(Resource::Nofile);
    if limit.current != limit.maximum {
        let all = Rlimit {
            current: limit.maximum,
            maximum: limit.maximum,
        };
        // After a failure, the old limit is returned below.
        let _ = setrlimit(Resource::Nofile, all);
    }
    getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::Probe;

    #[test]
    fn a_process_sees_itself_grow() {
        let probe = Probe::new(std::process::id());
        probe.reset_peak();
        let before = probe.peak_bytes();
        let grown = vec![1_u8; 32 << 20];
        assert!(probe.resident_bytes() >= before + (24 << 20));
        drop(std::hint::black_box(grown));
        assert!(probe.peak_bytes() >= before + (24 << 20));
        assert!(probe.descriptors() >= 3);
    }
}
