//! Commands that an earlier version had, or that Redis users expect. A call gets an error with advice, and an ACL rule
//! only causes a warning.

const NO_SLOT_COMMANDS: &str = "Use `idemctl shards` to manage the shards.";

const NO_SCRIPTS: &str = "This server runs no scripts; use IDEM, ONCE, LIMIT or MULTI.";

const NO_CACHING: &str = "Turn off client-side caching in the client library.";

/// The name as ACL rules spell it, and the advice. The row of a container also covers its subcommands.
const REMOVED: &[(&str, &str)] = &[
    ("append", "Use GET and SET in a transaction with WATCH."),
    ("getdel", "Use GET and DEL in MULTI."),
    ("getex", "Use GET and PEXPIRE in MULTI."),
    ("getset", "Use SET with the option GET."),
    ("mset", "Use SET in MULTI."),
    ("msetnx", "Use EXISTS and SET in a transaction with WATCH."),
    ("object", "Use TYPE, STRLEN or HLEN."),
    ("randomkey", "Use SCAN."),
    ("touch", "The server keeps no access times; use EXISTS."),
    ("command|getkeysandflags", "Use COMMAND GETKEYS."),
    ("command|list", "Use COMMAND or ACL CAT."),
    ("cluster|addslots", NO_SLOT_COMMANDS),
    ("cluster|addslotsrange", NO_SLOT_COMMANDS),
    ("cluster|bumpepoch", NO_SLOT_COMMANDS),
    ("cluster|count-failure-reports", NO_SLOT_COMMANDS),
    ("cluster|delslots", NO_SLOT_COMMANDS),
    ("cluster|delslotsrange", NO_SLOT_COMMANDS),
    ("cluster|failover", "Use FAILOVER or `idemctl failover`."),
    ("cluster|flushslots", NO_SLOT_COMMANDS),
    ("cluster|forget", NO_SLOT_COMMANDS),
    ("cluster|getkeysinslot", "Use SCAN."),
    ("cluster|links", "Use CLUSTER SHARDS."),
    ("cluster|meet", NO_SLOT_COMMANDS),
    ("cluster|replicas", "Use CLUSTER SHARDS."),
    ("cluster|replicate", NO_SLOT_COMMANDS),
    ("cluster|reset", NO_SLOT_COMMANDS),
    ("cluster|saveconfig", NO_SLOT_COMMANDS),
    ("cluster|set-config-epoch", NO_SLOT_COMMANDS),
    ("cluster|setslot", NO_SLOT_COMMANDS),
    ("cluster|slaves", "Use CLUSTER SHARDS."),
    ("script", NO_SCRIPTS),
    ("eval", NO_SCRIPTS),
    ("evalsha", NO_SCRIPTS),
    (
        "config|rewrite",
        "Edit the configuration file, which is the only lasting configuration.",
    ),
    ("latency", "Use SLOWLOG for commands, and INFO wal for syncs."),
    ("client|caching", NO_CACHING),
    ("client|getredir", NO_CACHING),
    ("client|no-evict", "Raise client-buffers-total instead."),
    (
        "client|no-touch",
        "The server keeps no access times; omit this command.",
    ),
    ("client|reply", "Send a pipeline and read its replies."),
    ("client|tracking", NO_CACHING),
    ("client|trackinginfo", NO_CACHING),
    ("client|unblock", "Use CLIENT KILL."),
    (
        "publish",
        "Only the server publishes, to announce a new primary. Use a message broker.",
    ),
    ("pubsub", "Use CLIENT LIST TYPE pubsub."),
    ("acl|genpass", "Use `openssl rand -hex 32`."),
];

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
