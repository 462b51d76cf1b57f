//! Process statistics from `/proc`. An unreadable value is reported as 0, so macOS reports only zeros.

use super::platform::read_proc;

/// Clock ticks per second in `/proc/self/stat`. The kernel ABI fixes this value.
const USER_HZ: f64 = 100.0;

/// Memory of this process, in bytes.
pub(crate) struct Memory {
    /// The current resident set size.
    pub(crate) resident: u64,
    /// The peak resident set size.
    pub(crate) peak: u64,
}

pub(crate) fn memory() -> Memory {
    let status = read_proc("self/status");
    Memory {
        resident: kilobytes(&status, "VmRSS:"),
        peak: kilobytes(&status, "VmHWM:"),
    }
}

/// Memory of the machine, in bytes.
pub(crate) fn total_memory() -> u64 {
    kilobytes(&read_proc("meminfo"), "MemTotal:")
}

/// Parses a line such as `VmRSS: 1234 kB` and returns bytes.
fn kilobytes(text: &str, name: &str) -> u64 {
    let line = text.lines().find_map(|line| line.strip_prefix(name));
    let number = line
        .and_then(|rest| rest.split_whitespace().next())
        .and_then(|number| number.parse::<u64>().ok());
    number.unwrap_or(0).saturating_mul(1024)
}

/// CPU seconds of this process: user, system.
pub(crate) fn cpu_seconds() -> (f64, f64) {
    let stat = read_proc("self/stat");
    // The second field is the program name in parentheses. It may contain spaces.
    let fields: Vec<&str> = stat
        .rsplit(')')
        .next()
        .unwrap_or_default()
        .split_whitespace()
        .collect();
    let ticks = |index: usize| {
        fields
            .get(index)
            .and_then(|field| field.parse::<f64>().ok())
            .unwrap_or(0.0)
            / USER_HZ
    };
    (ticks(11), ticks(12))
}

/// The kernel's name, release and architecture.
pub(crate) fn operating_system() -> String {
    let name = rustix::system::uname();
    let text = |part: &std::ffi::CStr| part.to_string_lossy().into_owned();
    format!(
        "{} {} {}",
        text(name.sysname()),
        text(name.release()),
        text(name.machine())
    )
}

#[cfg(test)]
mod tests {
    use super::{cpu_seconds, kilobytes, memory};

    #[test]
    fn numbers_from_proc() {
        assert_eq!(kilobytes("Name:\tx\nVmRSS:\t   12 kB\n", "VmRSS:"), 12 * 1024);
        assert_eq!(kilobytes("", "VmRSS:"), 0);
        assert!(memory().resident > 0 && memory().peak >= memory().resident / 2);
        assert!(cpu_seconds().0 >= 0.0);
    }
}
