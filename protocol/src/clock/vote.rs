//! The comparison of the voters' clocks. All times are Unix milliseconds.

/// Two times within this distance agree. A status can be some hundred milliseconds old when it arrives.
const TOLERANCE_MS: u64 = 500;

/// The operator learns of wall clocks that differ by more than this.
const WRONG_ABOVE_MS: u64 = 60_000;

/// Whether one of two wall clocks must be wrong.
pub fn differ(left_ms: u64, right_ms: u64) -> bool {
    left_ms.abs_diff(right_ms) > WRONG_ABOVE_MS
}

/// A wall clock from which most of `walls_ms` do not [`differ`].
pub fn majority_clock(walls_ms: &[u64]) -> Option<u64> {
    let support = |wall_ms: u64| walls_ms.iter().filter(|other| !differ(wall_ms, **other)).count();
    walls_ms
        .iter()
        .copied()
        .find(|wall_ms| support(*wall_ms) > walls_ms.len() / 2)
}

/// Whether two votes show the same time.
pub fn agree(left_ms: u64, right_ms: u64) -> bool {
    left_ms.abs_diff(right_ms) <= TOLERANCE_MS
}

/// The lower median of the votes of a majority. `None` also if a missing vote could change it, until the node `has_waited`.
pub fn median(mut votes_ms: Vec<u64>, voters: usize, has_waited: bool) -> Option<u64> {
    votes_ms.sort_unstable();
    let is_unanimous = agree(*votes_ms.first()?, *votes_ms.last()?);
    let has_majority = votes_ms.len() > voters / 2;
    let is_final = votes_ms.len() == voters || is_unanimous || has_waited;
    let lower_middle = (votes_ms.len() - 1) / 2;
    (has_majority && is_final).then(|| votes_ms[lower_middle])
}

#[cfg(test)]
mod tests {
    use super::{majority_clock, median};

    const NOW: u64 = 1_800_000_000_000;
    const DAY: u64 = 86_400_000;

    #[test]
    fn one_wrong_clock_of_three_does_not_move_the_median() {
        for wrong in [0, NOW - DAY, NOW + DAY, u64::MAX] {
            assert_eq!(median(vec![wrong, NOW, NOW], 3, false), Some(NOW));
        }
    }

    #[test]
    fn two_votes_that_differ_wait_for_the_third_and_then_give_the_earlier_time() {
        assert_eq!(median(vec![NOW + DAY, NOW], 3, false), None);
        assert_eq!(median(vec![NOW + DAY, NOW], 3, true), Some(NOW));
        assert_eq!(median(vec![NOW - DAY, NOW], 3, true), Some(NOW - DAY));
    }

    #[test]
    fn a_majority_that_agrees_does_not_wait() {
        assert_eq!(median(vec![NOW + 100, NOW], 3, false), Some(NOW));
    }

    #[test]
    fn only_a_majority_of_wall_clocks_shows_the_wrong_one() {
        assert_eq!(majority_clock(&[NOW - DAY, NOW, NOW + 100]), Some(NOW));
        assert_eq!(majority_clock(&[NOW - DAY, NOW]), None);
    }

    #[test]
    fn a_minority_never_decides() {
        assert_eq!(median(vec![NOW], 3, true), None);
        assert_eq!(median(vec![NOW, NOW], 4, true), None);
    }
}
