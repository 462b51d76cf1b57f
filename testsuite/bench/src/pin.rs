//! CPU pinning, and CPU and memory accounting.
//!
//! All server threads share one core, and the generator has another. A child inherits the affinity of its parent
//! thread, so that thread moves to the server's core for the start. On a machine with one core, nothing is pinned.

use std::time::Duration;

use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};
use rustix::time::{ClockId, clock_gettime};

use super::failure::Failure;

/// The unit of CPU times in `/proc` (USER_HZ is 100).
const TICK: Duration = Duration::from_millis(10);

/// The cores of the server and the generator.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Cores {
    /// Number of the server's core.
    pub server: usize,
    /// Number of the generator's core.
    pub generator: usize,
}

impl Cores {
    /// Gives the generator the first allowed core, which usually handles interrupts, and the server the last. `None`
    /// with only one core.
    pub(crate) fn choose() -> Result<Option<Cores>, Failure> {
        let allowed = sched_getaffinity(None).map_err(Failure::errno("reading the CPU affinity"))?;
        let cores: Vec<usize> = (0..CpuSet::MAX_CPU)
            .filter(|core| allowed.is_set(*core))
            .collect();
        Ok(match cores.as_slice() {
            [generator, .., server] => Some(Cores {
                server: *server,
                generator: *generator,
            }),
            _ => None,
        })
    }
}

/// Pins the calling thread to a core. Threads and processes that it starts inherit this.
pub(crate) fn pin_to(core: usize) -> Result<(), Failure> {
    let mut set = CpuSet::new();
    set.set(core);
    sched_setaffinity(None, &set).map_err(Failure::errno(format_args!("moving to core {core}")))
}

/// Runs `work` on the server's core, then returns to the generator's core, even after an error.
pub(crate) fn on_server_core<T>(
    cores: Option<Cores>,
    work: impl FnOnce() -> Result<T, Failure>,
) -> Result<T, Failure> {
    let Some(cores) = cores else {
        return work();
    };
    pin_to(cores.server)?;
    let done = work();
    pin_to(cores.generator)?;
    done
}

/// CPU time of the calling thread.
pub(crate) fn thread_cpu() -> Duration {
    let time = clock_gettime(ClockId::ThreadCPUTime);
    let seconds = u64::try_from(time.tv_sec).unwrap_or(0);
    Duration::from_secs(seconds) + Duration::from_nanos(u64::try_from(time.tv_nsec).unwrap_or(0))
}

/// CPU time of a process with all its threads.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Cpu {
    /// Time in user mode.
    pub user: Duration,
    /// Time in the kernel.
    pub system: Duration,
}

impl Cpu {
    /// The CPU time of `pid` since its start.
    pub(crate) fn of(pid: u32) -> Result<Cpu, Failure> {
        let path = format!("/proc/{pid}/stat");
        let stat = std::fs::read_to_string(&path).map_err(Failure::io(&path))?;
        Cpu::parse(&stat).ok_or_else(|| Failure::new(format!("cannot parse {path}: {stat}")))
    }

    fn parse(stat: &str) -> Option<Cpu> {
        // The second field is the program name in parentheses, which may contain spaces.
        let (_, fields) = stat.rsplit_once(')')?;
        let mut fields = fields.split_whitespace().skip(11);
        let mut ticks = || Some(TICK * fields.next()?.parse::<u32>().ok()?);
        Some(Cpu {
            user: ticks()?,
            system: ticks()?,
        })
    }

    /// The CPU time used since `earlier`.
    pub(crate) fn since(self, earlier: Cpu) -> Cpu {
        Cpu {
            user: self.user.saturating_sub(earlier.user),
            system: self.system.saturating_sub(earlier.system),
        }
    }
}

/// The CPU time of all cores since boot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct MachineCpu {
    /// Includes time stolen by a hypervisor.
    busy: Duration,
    idle: Duration,
}

impl MachineCpu {
    /// Reads the current totals.
    pub(crate) fn now() -> Result<MachineCpu, Failure> {
        let path = "/proc/stat";
        let stat = std::fs::read_to_string(path).map_err(Failure::io(path))?;
        MachineCpu::parse(&stat).ok_or_else(|| Failure::new(format!("cannot parse {path}")))
    }

    fn parse(stat: &str) -> Option<MachineCpu> {
        let line = stat.lines().find_map(|line| line.strip_prefix("cpu "))?;
        let ticks: Option<Vec<Duration>> = line
            .split_whitespace()
            .map(|field| Some(TICK * field.parse::<u32>().ok()?))
            .collect();
        // The fields are user, nice, system, idle, iowait, irq, softirq and steal. Guest time is included in user.
        match *ticks?.get(..8)? {
            [user, nice, system, idle, disk, hard, soft, stolen] => Some(MachineCpu {
                busy: user + nice + system + hard + soft + stolen,
                idle: idle + disk,
            }),
            _ => None,
        }
    }

    /// The busy fraction of all cores since `earlier`, excluding the benchmark's own time `ours`.
    pub(crate) fn busy_share_since(self, earlier: MachineCpu, ours: Duration) -> f64 {
        let busy = self.busy.saturating_sub(earlier.busy);
        let all = busy + self.idle.saturating_sub(earlier.idle);
        if all.is_zero() {
            return 0.0;
        }
        busy.saturating_sub(ours).as_secs_f64() / all.as_secs_f64()
    }
}

/// CPU time of a process and of its children, both running and exited. A child that exits meanwhile may be missed.
pub(super) fn cpu_with_children(pid: u32) -> Result<Duration, Failure> {
    let pid = pid.to_string();
    let ticks = |stat: String| {
        let fields: Vec<&str> = stat.rsplit_once(')')?.1.split_whitespace().collect();
        if stat.split(' ').next()? != pid && *fields.get(1)? != pid {
            return None;
        }
        // The fields are utime, stime, cutime and cstime.
        fields
            .get(11..15)?
            .iter()
            .map(|field| field.parse::<u32>().ok())
            .sum::<Option<u32>>()
    };
    Ok(TICK
        * read_in_each("/proc", "stat")?
            .into_iter()
            .filter_map(ticks)
            .sum::<u32>())
}

/// The voluntary and involuntary context switches of all existing threads of a process.
pub(super) fn context_switches(pid: u32) -> Result<u64, Failure> {
    let text = read_in_each(&format!("/proc/{pid}/task"), "status")?.concat();
    let count = |line: &str| line.split_once("ctxt_switches:")?.1.trim().parse::<u64>().ok();
    Ok(text.lines().filter_map(count).sum())
}

/// Reads `file` in each subdirectory that has it.
fn read_in_each(dir: &str, file: &str) -> Result<Vec<String>, Failure> {
    let entries = std::fs::read_dir(dir).map_err(Failure::io(dir))?;
    Ok(entries
        .filter_map(|entry| std::fs::read_to_string(entry.ok()?.path().join(file)).ok())
        .collect())
}

/// Resident bytes of a process.
pub(crate) fn resident_bytes(pid: u32) -> Result<u64, Failure> {
    status_bytes(pid, "VmRSS:")
}

/// The highest resident bytes of a running process so far.
pub(crate) fn peak_resident_bytes(pid: u32) -> Result<u64, Failure> {
    status_bytes(pid, "VmHWM:")
}

fn status_bytes(pid: u32, field: &str) -> Result<u64, Failure> {
    let path = format!("/proc/{pid}/status");
    let status = std::fs::read_to_string(&path).map_err(Failure::io(&path))?;
    let line = status.lines().find_map(|line| line.strip_prefix(field));
    line.and_then(|rest| rest.split_whitespace().next())
        .and_then(|number| number.parse::<u64>().ok())
        .map(|kilobytes| kilobytes * 1024)
        .ok_or_else(|| Failure::new(format!("{path} has no {field} line")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_program_name_may_contain_spaces_and_parentheses() {
        let stat = "7 (a b) c) S 1 7 7 0 -1 4194560 100 0 0 0 12 34 0 0 20 0 1 0 5 0 0";
        let cpu = Cpu::parse(stat).unwrap();
        assert_eq!(
            cpu,
            Cpu {
                user: Duration::from_millis(120),
                system: Duration::from_millis(340),
            }
        );
        assert_eq!(cpu.since(Cpu::default()), cpu);
        assert_eq!(Cpu::parse("7 (a) S 1"), None);
    }

    #[test]
    fn the_busy_share_excludes_the_benchmark() {
        let machine = |text: &str| MachineCpu::parse(text).unwrap();
        let earlier = machine("cpu  0 0 0 0 0 0 0 0 0 0\ncpu0 9 9 9 9 9 9 9 9 9 9\n");
        let later = machine("cpu  30 10 20 100 20 5 5 10 7 7\n");
        let share = later.busy_share_since(earlier, Duration::from_millis(300));
        assert!((share - 0.25).abs() < 1e-9, "{share}");
        assert_eq!(later.busy_share_since(later, Duration::ZERO), 0.0);
        assert_eq!(MachineCpu::parse("cpu  1 2 3"), None);
    }

    #[test]
    fn the_usage_of_this_process_is_readable() {
        let pid = std::process::id();
        assert!(resident_bytes(pid).unwrap() > 1 << 16);
        Cpu::of(pid).unwrap();
        assert!(resident_bytes(0).is_err());
    }
}
