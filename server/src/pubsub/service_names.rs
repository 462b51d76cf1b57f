//! The Sentinel service names of a cluster. Every name is valid, but `SENTINEL MASTERS` and the events need a list.

use std::collections::VecDeque;

use crate::config::service_names::{NAMES_MAX, is_listable};

/// The names that clients have asked about, the most recent one last.
#[derive(Debug, Default)]
pub struct ServiceNames(VecDeque<String>);

impl ServiceNames {
    /// Adds `name` if an event can carry it. A full list drops its least recently used name.
    pub(crate) fn remember(&mut self, name: &[u8]) {
        if let Some(name) = str::from_utf8(name).ok().filter(|name| is_listable(name)) {
            self.0.retain(|known| known != name);
            if self.0.len() == NAMES_MAX {
                self.0.pop_front();
            }
            self.0.push_back(name.to_owned());
        }
    }

    /// The configured names, then the other remembered ones.
    pub(crate) fn with(&self, configured: &[String]) -> Vec<String> {
        let others = self.0.iter().filter(|name| !configured.contains(name));
        configured.iter().chain(others).cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_of_names_keeps_the_configured_ones_and_those_in_use() {
        let mut names = ServiceNames::default();
        for number in 0..100 {
            for name in [
                &number.to_string(),
                "used",
                "a",
                "two words",
                "",
                &"x".repeat(129),
            ] {
                names.remember(name.as_bytes());
            }
        }
        let all = names.with(&["a".to_owned(), "b".to_owned()]);
        assert_eq!(
            all.join(" "),
            "a b 86 87 88 89 90 91 92 93 94 95 96 97 98 99 used"
        );
    }
}
