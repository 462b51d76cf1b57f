//! The memory of a server and of the machine, from `/proc`.

use std::fs;

/// The proportional set size (PSS) of a process and its children.
///
/// PSS divides each page among the processes that map it. The sum thus counts PostgreSQL's shared buffers once, and
/// also the pages that Redis shares with its fork. It leaves out the page cache.
pub(crate) fn of_server(pid: u32) -> u64 {
    let pss = |pid: &str| bytes_in(&format!("/proc/{pid}/smaps_rollup"), "Pss:");
    let children = fs::read_to_string(format!("/proc/{pid}/task/{pid}/children")).expect("the server runs");
    // The parent comes first. If a child exits meanwhile, the sum is too low, and no page counts twice.
    let parent = pss(&pid.to_string()).expect("the server runs");
    parent + children.split_whitespace().filter_map(pss).sum::<u64>()
}

pub(crate) fn total_bytes() -> u64 {
    bytes_in("/proc/meminfo", "MemTotal:").expect("the kernel reports its memory")
}

pub(crate) fn available_bytes() -> u64 {
    bytes_in("/proc/meminfo", "MemAvailable:").expect("the kernel reports its memory")
}

/// The value of a line such as `Pss: 12 kB`.
fn bytes_in(path: &str, name: &str) -> Option<u64> {
    let text = fs::read_to_string(path).ok()?;
    let value = text.lines().find_map(|line| line.strip_prefix(name))?;
    let kib: u64 = value.split_whitespace().next()?.parse().ok()?;
    Some(kib * 1024)
}
