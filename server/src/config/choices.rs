//! The values of enumerated options, for shell completions and `--help`.
//!
//! The option's setter does the validation. A test checks that both agree.

use clap::builder::{PossibleValue, StringValueParser, TypedValueParser};

use super::table::{Kind, OptionRow};

/// The values that the option accepts; empty if it is not enumerated.
pub fn choices(row: &OptionRow) -> &'static [&'static str] {
    match row.name {
        "appendfsync" => &["always", "everysec", "no"],
        "maxmemory-policy" => &[
            "noeviction",
            "volatile-ttl",
            "allkeys-lru",
            "volatile-lru",
            "allkeys-random",
            "volatile-random",
        ],
        "log-level" => &["error", "warn", "info", "debug", "trace"],
        "tls-auth-clients" => &["yes", "no", "optional"],
        "log-format" => &["text", "json"],
        "enable-debug-command" => &["no", "local", "yes"],
        _ if row.kind == Kind::Switch => &["yes", "no"],
        _ => &[],
    }
}

/// A clap parser that suggests choices but accepts any string.
#[derive(Clone, Debug)]
pub(super) struct SuggestChoices(pub(super) &'static [&'static str]);

impl TypedValueParser for SuggestChoices {
    type Value = String;

    fn parse_ref(
        &self,
        command: &clap::Command,
        arg: Option<&clap::Arg>,
        value: &std::ffi::OsStr,
    ) -> Result<String, clap::Error> {
        StringValueParser::new().parse_ref(command, arg, value)
    }

    fn possible_values(&self) -> Option<Box<dyn Iterator<Item = PossibleValue> + '_>> {
        if self.0.is_empty() {
            return None;
        }
        Some(Box::new(self.0.iter().map(|word| PossibleValue::new(*word))))
    }
}

#[cfg(test)]
mod tests {
    use super::choices;
    use crate::config::Options;
    use crate::config::table::OPTIONS;

    #[test]
    fn suggested_choices_match_the_accepted_values() {
        for row in OPTIONS {
            let mut options = Options::default();
            // `dir` accepts any name, so there may be no error.
            let refused = (row.set)(&mut options, "neither").err().unwrap_or_default();
            let offered = choices(row);
            let expected = match refused.split_once(" is not one of ") {
                Some((_, all)) => all.split(", ").collect(),
                None if refused.contains("neither yes nor no") => vec!["yes", "no"],
                None => Vec::new(),
            };
            assert_eq!(offered, expected, "{}", row.name);
            for word in offered {
                (row.set)(&mut options, word).unwrap();
            }
        }
    }
}
