//! The names and values that `CONFIG GET` shows.

use super::Options;
use super::table::OPTIONS;

/// Redis options with a fixed value here. Clients and monitoring tools read them to learn whether data is persistent.
const FIXED: [(&str, &str); 3] = [
    // Every reply waits for the sync of what it reveals.
    ("appendfsync", "always"),
    // The log cannot be disabled.
    ("appendonly", "yes"),
    // Log growth triggers snapshots, not a number of changes per interval.
    ("save", ""),
];

/// The name and value of a fixed Redis option.
pub fn fixed_option(name: &str) -> Option<(&'static str, &'static str)> {
    FIXED.into_iter().find(|(known, _)| *known == name)
}

/// All names and values, sorted by name.
pub fn settings(options: &Options) -> Vec<(&'static str, String)> {
    let mut all: Vec<(&'static str, String)> = OPTIONS
        .iter()
        .map(|row| (row.name, row.shown(&(row.get)(options)).to_owned()))
        .chain(FIXED.map(|(name, value)| (name, value.to_owned())))
        .collect();
    // Redis also reports an absolute path.
    if let Ok(dir) = std::path::absolute(&options.dir)
        && let Some((_, value)) = all.iter_mut().find(|(name, _)| *name == "dir")
    {
        *value = dir.display().to_string();
    }
    all.sort_unstable();
    all
}

#[cfg(test)]
mod tests {
    use super::settings;
    use crate::config::Options;

    #[test]
    fn names_are_unique_and_sorted_and_sizes_are_in_bytes() {
        let all = settings(&Options::default());
        assert!(all.is_sorted_by(|a, b| a.0 < b.0), "{all:?}");
        let check = |name: &str, expected: &str| {
            let found = all.iter().find(|(known, _)| *known == name);
            assert_eq!(found.map(|(_, value)| value.as_str()), Some(expected), "{name}");
        };
        check("save", "");
        check("appendonly", "yes");
        check("appendfsync", "always");
        check("proto-max-bulk-len", "16777216");
        check("timeout", "0");
        check("protected-mode", "yes");
        check("enable-debug-command", "no");
        let dir = all.iter().find(|(name, _)| *name == "dir").unwrap();
        assert!(dir.1.starts_with('/') && dir.1.ends_with("/idem-data"), "{dir:?}");
    }
}
