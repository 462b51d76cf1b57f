//! Decides whether a resource keeps growing.
//!
//! The first quarter of a run is its warm-up. Each of the other three has a *level*, the amount below which a tenth of its
//! samples lie. A leak raises that level, whereas snapshots, faults and the primary's role only add peaks above it.
//! A resource keeps growing if the last quarter's level exceeds the second quarter's by more than a tolerance.
//!
//! The survivor uses more memory as the primary, by up to about 5 MiB, which exceeds the tolerance. Its level is therefore that of a
//! replica only if it has been one for a tenth of the quarter. The faults choose its role at random, so a short quarter can miss that,
//! and the rule then reports a leak. For this reason, the program refuses a run of less than an hour.
//!
//! The rule does not ask for a rise in every quarter, because a hash table that is never pruned grows only when it doubles.
//! Such a table gets more than twice as full between those two levels, so it always doubles between them.
//!
//! A run therefore sees a steady leak that adds more than two tolerances from its start to its end: 4 MiB of memory or
//! disk, 10 descriptors or threads, 98 result files, or 18 other files. It misses a slower leak, and one that begins only in
//! the last quarter.

use crate::resources::Resource;

/// A level varies by up to this much without a leak.
fn tolerance(resource: Resource) -> u64 {
    match resource {
        Resource::Memory | Resource::Disk => 2 << 20,
        Resource::Descriptors | Resource::Threads => 4,
        // The result files of a backup have varied by 18 in an hour.
        Resource::ResultFiles => 48,
        Resource::Files => 8,
    }
}

/// The levels of the second, third and last quarter of a run.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Levels(pub(crate) [u64; 3]);

impl Levels {
    pub(crate) fn of(samples: &[u64]) -> Levels {
        let start = |quarter: usize| samples.len() * quarter / 4;
        Levels([1, 2, 3].map(|quarter| level(&samples[start(quarter)..start(quarter + 1)])))
    }

    pub(crate) fn keep_growing(self, resource: Resource) -> bool {
        let [early, _, late] = self.0;
        late > early + tolerance(resource)
    }
}

/// The tenth percentile. `samples` must not be empty.
pub(crate) fn level(samples: &[u64]) -> u64 {
    let mut sorted = samples.to_vec();
    sorted.sort_unstable();
    sorted[sorted.len() / 10]
}

#[cfg(test)]
mod tests {
    use idem_harness::rng::Rng;

    use super::Levels;
    use crate::resources::Resource::{self, Descriptors, Disk, Files, Memory, ResultFiles, Threads};

    const SAMPLES: u64 = 3600;
    const MIB: u64 = 1 << 20;

    /// `amount` gives the sample for each second of an hour.
    fn keeps_growing(resource: Resource, amount: impl FnMut(u64) -> u64) -> bool {
        Levels::of(&Vec::from_iter((0..SAMPLES).map(amount))).keep_growing(resource)
    }

    fn leak(added: u64) -> impl Fn(u64) -> u64 {
        move |second| 50 + added * second / SAMPLES
    }

    #[test]
    fn a_plateau_with_noise_and_ever_higher_peaks_passes() {
        let mut rng = Rng::new(1);
        assert!(!keeps_growing(ResultFiles, |second| match rng.chance(60) {
            true => 100 + second,
            false => rng.between(50, 100),
        }));
    }

    #[test]
    fn a_warm_up_in_the_first_quarter_passes() {
        assert!(!keeps_growing(Files, |second| second.min(SAMPLES / 4)));
    }

    #[test]
    fn a_table_that_doubles_fails_whatever_its_phase() {
        for bytes_per_second in (4000..8000).step_by(100) {
            let capacity = |second: u64| (second * bytes_per_second).next_power_of_two();
            assert!(keeps_growing(Memory, capacity), "{bytes_per_second}");
        }
    }

    #[test]
    fn repeated_steps_fail() {
        assert!(keeps_growing(Threads, |second| 10 + 3 * (second / 600)));
    }

    #[test]
    fn a_slow_leak_fails_under_noise_that_is_larger_than_the_leak() {
        let mut rng = Rng::new(1);
        assert!(keeps_growing(Memory, |second| leak(8 * MIB)(second) + rng.below(10 * MIB)));
    }

    #[test]
    fn the_smallest_visible_leaks_are_those_of_the_module_comment() {
        for (resource, missed, seen) in [
            (Memory, 4 * MIB, 4 * MIB + 2),
            (Disk, 4 * MIB, 4 * MIB + 2),
            (Descriptors, 8, 10),
            (Threads, 8, 10),
            (ResultFiles, 96, 98),
            (Files, 16, 18),
        ] {
            assert!(!keeps_growing(resource, leak(missed)), "{resource:?}");
            assert!(keeps_growing(resource, leak(seen)), "{resource:?}");
        }
    }
}
