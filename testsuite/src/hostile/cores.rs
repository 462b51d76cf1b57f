//! Pins the attackers to one core, and the server and bystanders to the remaining cores.
//!
//! Otherwise the tests would mostly measure the scheduler: an attacker that fills a socket holds its core for
//! milliseconds. Where pinning is impossible, nothing is pinned and the tests are harder to pass.

use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};

/// Pins the calling thread to the attackers' core.
pub(super) fn pin_to_attacker_core() {
    if let Some((attackers, _)) = split() {
        let _ = sched_setaffinity(None, &attackers);
    }
}

/// Pins the calling thread to the server's cores.
pub(super) fn pin_to_server_cores() {
    if let Some((_, server)) = split() {
        let _ = sched_setaffinity(None, &server);
    }
}

/// Runs `start` on the server's cores, then restores the caller's affinity. Processes and threads that `start` creates
/// stay pinned.
pub(super) fn on_server_cores<T>(start: impl FnOnce() -> T) -> T {
    let before = sched_getaffinity(None);
    pin_to_server_cores();
    let result = start();
    if let Ok(before) = before {
        let _ = sched_setaffinity(None, &before);
    }
    result
}

/// The last allowed core, and the remaining cores. `None` with fewer than two cores.
fn split() -> Option<(CpuSet, CpuSet)> {
    // Use the affinity of the main thread, because the calling thread may already be pinned.
    let pid = rustix::process::getpid();
    let mut server = sched_getaffinity(Some(pid)).ok()?;
    let last = (0..CpuSet::MAX_CPU).rev().find(|core| server.is_set(*core))?;
    server.unset(last);
    let mut attackers = CpuSet::new();
    attackers.set(last);
    (server.count() > 0).then_some((attackers, server))
}

#[cfg(test)]
mod tests {
    use rustix::thread::{CpuSet, sched_getaffinity};

    use super::{on_server_cores, pin_to_attacker_core};

    #[test]
    fn attackers_and_the_server_share_no_core() {
        let cores = || {
            let set = sched_getaffinity(None).unwrap();
            (0..CpuSet::MAX_CPU)
                .filter(|core| set.is_set(*core))
                .collect::<Vec<_>>()
        };
        let before = cores();
        if before.len() < 2 {
            return;
        }
        let server = on_server_cores(cores);
        assert_eq!(cores(), before, "the caller's affinity is restored");
        let attackers = std::thread::spawn(move || {
            pin_to_attacker_core();
            cores()
        });
        let attackers = attackers.join().unwrap();
        assert_eq!(attackers.len(), 1);
        assert_eq!([server, attackers].concat(), before);
    }
}
