//! Commands that an earlier version had. A call gets an error with advice, and an ACL rule only causes a warning.

const NO_SLOT_COMMANDS: &str = "Use `idemctl shards` to manage the shards.";

/// The name as ACL rules spell it, and the advice. The row of a container also covers its subcommands.
const REMOVED: &[(&str, &str)] = &[(
    "script",
    "This server runs no scripts; use IDEM, ONCE, LIMIT or MULTI.",
)];

/// The advice for a removed `command` or `container|subcommand`, ignoring case.
pub fn removed(full_name: &[u8]) -> Option<&'static str> {
    let container = full_name.split(|byte| *byte == b'|').next()?;
    let is = |name: &str, word: &[u8]| name.as_bytes().eq_ignore_ascii_case(word);
    let mut rows = REMOVED.iter();
    rows.find(|(name, _)| is(name, full_name) || is(name, container))
        .map(|(_, advice)| *advice)
}

#[cfg(test)]
mod tests {
    use super::REMOVED;
    use crate::command::resolve;
    use crate::resp::Args;

    #[test]
    fn a_removed_command_is_unknown_and_its_error_has_the_advice() {
        for (name, advice) in REMOVED {
            let upper = name.to_ascii_uppercase();
            let words: Vec<&[u8]> = upper.split('|').map(str::as_bytes).collect();
            let error = resolve(Args::from(words.as_slice())).unwrap_err();
            let kind = if words.len() == 1 { "command" } else { "subcommand" };
            assert!(error.starts_with(&format!("ERR unknown {kind} '")), "{error}");
            assert!(error.ends_with(advice), "{error}");
        }
    }
}
