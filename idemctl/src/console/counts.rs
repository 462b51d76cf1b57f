//! Counts operations by a name, such as their prefix, in bounded memory.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use serde_json::{Value, json};

/// Clients choose the names, so each operation can have its own.
const NAMES_MAX: usize = 10_000;
const SHOWN_MAX: usize = 12;

/// Keeps the names that sort first. A dropped name then never returns, so each count is exact, also over several shards.
#[derive(Clone, Default)]
pub(super) struct Counts(BTreeMap<String, u64>);

impl Counts {
    pub(super) fn add(&mut self, name: String, count: u64) {
        *self.0.entry(name).or_default() += count;
        if self.0.len() > NAMES_MAX {
            self.0.pop_last();
        }
    }

    pub(super) fn merge(&mut self, other: Counts) {
        for (name, count) in other.0 {
            self.add(name, count);
        }
    }

    /// The largest counts, and how many of `total` operations they leave out.
    pub(super) fn json(&self, total: u64) -> Value {
        let mut largest = Vec::from_iter(&self.0);
        largest.sort_by_key(|(_, count)| Reverse(**count));
        largest.truncate(SHOWN_MAX);
        let shown: u64 = largest.iter().map(|(_, count)| **count).sum();
        json!({ "largest": largest, "rest": total - shown })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn too_many_names_leave_each_shown_count_exact() {
        let mut shards = [Counts::default(), Counts::default()];
        for counts in &mut shards {
            for number in (0..2 * NAMES_MAX).rev() {
                counts.add(format!("b{number}"), 1);
                counts.add("a".to_owned(), 1);
            }
        }
        let [mut all, other] = shards;
        all.merge(other);
        let json = all.json(80_000);
        assert_eq!(all.0.len(), NAMES_MAX);
        assert_eq!(json["largest"][0], json!(["a", 40_000]));
        assert_eq!(json["rest"], 40_000 - 2 * (SHOWN_MAX - 1));
    }
}
