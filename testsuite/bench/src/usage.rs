//! The CPU time, writes and memory of a server and of the machine, from `/proc`.
//!
//! A server is a process and its children: Redis forks for a rewrite, and PostgreSQL has a process for each connection.

use std::fs;
use std::time::Duration;

use idem_harness::wait::wait_up_to;

/// Linux reports CPU times in hundredths of a second, whatever its own clock rate is.
const TICK: Duration = Duration::from_millis(10);

/// Totals since the start of a server.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Totals {
    /// User and system time of all threads. The kernel's own threads, such as the file system's journal, do not count.
    pub(crate) cpu: Duration,
    /// `write_bytes` in proc(5), which counts each page of the cache that the server makes dirty.
    pub(crate) written_bytes: u64,
}

impl Totals {
    /// The CPU time in microseconds and the written bytes since `earlier`, each divided by `operations`.
    pub(crate) fn per_operation(self, earlier: Totals, operations: u64) -> (f64, f64) {
        // The time of a child is rounded down when it exits, so the sum can fall.
        let cpu_us = self.cpu.saturating_sub(earlier.cpu).as_secs_f64() * 1e6;
        let written_bytes = (self.written_bytes - earlier.written_bytes) as f64;
        (cpu_us / operations as f64, written_bytes / operations as f64)
    }
}

/// The totals of these processes and their children, including the children that have exited.
pub(crate) fn totals(pids: &[u32]) -> Totals {
    let mut sum = Totals::default();
    for process in pids.iter().flat_map(|pid| totals_of_family(*pid)) {
        sum.cpu += process.cpu;
        sum.written_bytes += process.written_bytes;
    }
    sum
}

/// Returns when these servers, which must have no load, have stopped writing to their files.
pub(crate) fn wait_for_background_writes(pids: &[u32]) {
    wait_up_to(
        Duration::from_secs(120),
        "the servers have stopped writing",
        || {
            let before = totals(pids).written_bytes;
            std::thread::sleep(Duration::from_millis(300));
            totals(pids).written_bytes == before
        },
    );
}

/// When a parent reaps a child, the kernel adds the child's totals to the parent's. A child that is reaped while this
/// function reads would count twice or not at all, so the function retries until the same children exist before and after.
fn totals_of_family(pid: u32) -> Vec<Totals> {
    for _ in 0..100 {
        let members = family(pid);
        let totals = Option::from_iter(members.iter().copied().map(totals_of_process));
        if let Some(totals) = totals
            && family(pid) == members
        {
            return totals;
        }
        std::thread::sleep(Duration::from_millis(1));
    }
    panic!(
        "cannot read the CPU time and the I/O of process {pid} and its children; another user's process needs root"
    );
}

fn totals_of_process(pid: u32) -> Option<Totals> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    // The program's name may contain spaces. The fields are utime, stime, cutime and cstime.
    let times = stat.rsplit_once(") ")?.1.split(' ').skip(11).take(4);
    let ticks: u32 = times.map(|ticks| ticks.parse::<u32>().ok()).sum::<Option<_>>()?;
    // The rounding of 50 processes of PostgreSQL would lose half a second. The scheduler has the exact time of a main
    // thread, which is all the time of those processes, and less than the rounded total for a process with other threads.
    let main_thread =
        number_in(&format!("/proc/{pid}/schedstat"), "").map_or(Duration::ZERO, Duration::from_nanos);
    Some(Totals {
        cpu: main_thread.max(TICK * ticks),
        written_bytes: number_in(&format!("/proc/{pid}/io"), "write_bytes:")?,
    })
}

/// A process and the children of its main thread.
fn family(pid: u32) -> Vec<u32> {
    let children = fs::read_to_string(format!("/proc/{pid}/task/{pid}/children")).expect("the server runs");
    let children = children
        .split_whitespace()
        .map(|child| child.parse().expect("a pid is a number"));
    std::iter::once(pid).chain(children).collect()
}

/// The proportional set size (PSS) of a process and its children.
///
/// PSS divides each page among the processes that map it. The sum thus counts PostgreSQL's shared buffers once, and
/// also the pages that Redis shares with its fork. It leaves out the page cache.
pub(crate) fn proportional_bytes(pid: u32) -> u64 {
    let sizes = family(pid)
        .into_iter()
        .filter_map(|pid| number_in(&format!("/proc/{pid}/smaps_rollup"), "Pss:"));
    sizes.sum::<u64>() * 1024
}

/// An estimate of [`proportional_bytes`] that is cheap enough to take under load, because the kernel walks no page table.
///
/// It counts shared memory once, but counts the pages that Redis shares with its fork twice.
pub(crate) fn resident_bytes(pid: u32) -> u64 {
    let members = family(pid);
    let sizes = |name| {
        members
            .iter()
            .filter_map(move |pid| number_in(&format!("/proc/{pid}/status"), name))
    };
    (sizes("RssAnon:").sum::<u64>() + sizes("RssShmem:").max().unwrap_or(0)) * 1024
}

pub(crate) fn machine_memory_bytes() -> u64 {
    number_in("/proc/meminfo", "MemTotal:").expect("the kernel reports its memory") * 1024
}

/// The time for which the host of this virtual machine has withheld a core that had work, summed over all cores.
pub(crate) fn stolen_cpu() -> Duration {
    let stat = fs::read_to_string("/proc/stat").expect("the kernel reports its CPU times");
    let ticks = stat
        .split_whitespace()
        .nth(8)
        .and_then(|ticks| ticks.parse().ok());
    TICK * ticks.expect("the eighth number is the stolen time")
}

/// The number in a line such as `Pss: 12 kB`.
fn number_in(path: &str, name: &str) -> Option<u64> {
    let text = fs::read_to_string(path).ok()?;
    let value = text.lines().find_map(|line| line.strip_prefix(name))?;
    value.split_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::process::Command;
    use std::time::Duration;

    use idem_harness::process::Daemon;
    use idem_harness::wait::wait_until;

    use super::{TICK, totals, totals_of_process};

    /// An idle shell has a busy child, and then kills and reaps it.
    #[test]
    fn the_cpu_time_of_a_child_counts_once_before_and_after_its_exit() {
        let script =
            "(ulimit -t 30; while :; do :; done) & echo $!; read line; kill $!; wait; echo reaped; read line";
        let (shell, mut input) = Daemon::start_with_input(Command::new("sh").args(["-c", script]));
        let child = shell.ready_line().parse().unwrap();
        let (busy, total) = (Duration::from_millis(100), || totals(&[shell.pid()]).cpu);
        wait_until("the child has run", || {
            totals_of_process(child).unwrap().cpu >= busy
        });
        let before = total();
        assert!(before >= busy, "{before:?}");
        assert!(before < totals_of_process(child).unwrap().cpu + busy);

        writeln!(input).unwrap();
        assert_eq!(shell.ready_line(), "reaped");
        // The kernel rounds down the child's user time and its system time.
        assert!(total() >= busy - 2 * TICK, "{:?}", total());
    }
}
