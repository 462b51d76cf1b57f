//! Decides whether a resource keeps growing.
//!
//! The first quarter of a run is its warm-up. Each of the other three has a *level*, the amount below which a tenth of its
//! samples lie. A leak raises that level, whereas snapshots, faults and the primary's role only add peaks above it.
//! A resource keeps growing if its level rises twice, each time by more than its tolerance. One rise alone passes, because a
//! table or a pool may grow once for a new peak of the load, and then stay.
//!
//! A run therefore sees a steady leak that adds more than four tolerances from its start to its end: about 4 MiB of memory or
//! disk, 12 descriptors or threads, or 36 files. It misses a slower leak, and one that begins only near the end.

use crate::resources::Resource;

/// A level varies by up to this much without a leak.
fn tolerance(resource: Resource) -> u64 {
    match resource {
        Resource::Memory | Resource::Disk => 1 << 20,
        Resource::Descriptors | Resource::Threads => 2,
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
        let rises = |&[earlier, later]: &[u64; 2]| later > earlier + tolerance(resource);
        self.0.array_windows().all(rises)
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
    use crate::resources::Resource::{self, Descriptors, Disk, Files, Memory, Threads};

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
        assert!(!keeps_growing(Files, |second| match rng.chance(60) {
            true => 100 + second,
            false => rng.between(50, 100),
        }));
    }

    #[test]
    fn a_warm_up_passes_even_if_it_takes_half_of_the_run() {
        assert!(!keeps_growing(Files, |second| second.min(SAMPLES / 2)));
    }

    #[test]
    fn a_single_step_passes_at_any_time() {
        for step in (0..SAMPLES).step_by(50) {
            assert!(!keeps_growing(Files, |second| if second < step {
                100
            } else {
                200
            }));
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
            (Memory, 4 * MIB, 4 * MIB + 4),
            (Disk, 4 * MIB, 4 * MIB + 4),
            (Descriptors, 8, 12),
            (Threads, 8, 12),
            (Files, 32, 36),
        ] {
            assert!(!keeps_growing(resource, leak(missed)), "{resource:?}");
            assert!(keeps_growing(resource, leak(seen)), "{resource:?}");
        }
    }
}
