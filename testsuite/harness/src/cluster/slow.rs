//! Nodes that work badly. The tests and the benchmark share these faults, and [`super::Network::delay`].

use std::thread::sleep;
use std::time::{Duration, Instant};

use super::deployment::Cluster;
use crate::process::strace::Strace;

/// The way in which a node goes down.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Downtime {
    /// SIGSTOP and SIGCONT.
    Paused,
    /// SIGKILL and a start.
    Killed,
}

impl Cluster {
    /// Adds `delay` to each sync of a node's log, until the result is dropped.
    pub fn delay_syncs(&self, index: usize, delay: Duration) -> Strace {
        let injection = format!("fdatasync:delay_enter={}", delay.as_micros());
        let log = self[index].dir.path().join("strace.log");
        Strace::attach_thread(self[index].server().pid(), "wal", &log, &[&injection])
    }

    /// Takes a node down for 1.2 s of every 2 s.
    pub fn flap(&mut self, index: usize, downtime: Downtime, rounds: usize) {
        for _ in 0..rounds {
            let began = Instant::now();
            match downtime {
                Downtime::Paused => self.pause(index),
                Downtime::Killed => self[index].kill(),
            }
            sleep(Duration::from_millis(1200));
            match downtime {
                Downtime::Paused => self.resume(index),
                Downtime::Killed => self[index].start(),
            }
            sleep(Duration::from_secs(2).saturating_sub(began.elapsed()));
        }
    }
}
