//! The tables of the server's options and commands in the manuals come from the code.

use std::collections::{BTreeMap, BTreeSet};

use idem_protocol::command;
use idem_server::config::table::{Kind, OPTIONS};
use idem_testsuite::docs::{check_chart_options, check_options, check_table};

#[test]
fn the_manual_and_the_chart_list_the_options() {
    check_chart_options("idemd", OPTIONS.iter().map(|row| row.name));
    let rows = OPTIONS.iter().map(|row| {
        let choices = Some((row.choices)())
            .filter(|words| row.kind != Kind::Switch && !words.iter().all(|word| row.help.contains(word)));
        let choices = choices.map(|words| format!(". One of {}", words.join(", ")));
        let cells = [
            format!("`{}`{}", row.name, if row.at_run_time { "" } else { "\\*" }),
            row.default.to_owned(),
            row.help.trim().to_owned() + &choices.unwrap_or_default(),
        ];
        (row.group, cells)
    });
    check_options("idemd", rows);
}

#[test]
fn the_manual_lists_the_commands() {
    let mut families = BTreeMap::<_, Vec<_>>::new();
    for spec in command::all() {
        families
            .entry(spec.family)
            .or_default()
            .push(format!("`{}`", spec.name.to_uppercase()));
    }
    let rows = families
        .into_iter()
        .map(|(family, names)| [family.to_owned(), names.join(", ")]);
    check_table("reference/commands.md", "commands", ["family", "commands"], rows);
}

/// A release freezes these commands, so none may be removed from this list.
const STABLE_COMMANDS: [(&str, &str); 6] = [
    ("operations", "IDEM IDEMSCAN ONCE LIMIT"),
    (
        "keys and their deadlines",
        "GET SET HSET TYPE DEL TTL PTTL EXPIRETIME PEXPIRETIME EXPIRE PEXPIRE EXPIREAT PEXPIREAT PERSIST",
    ),
    (
        "transactions and sessions",
        "MULTI EXEC DISCARD WATCH UNWATCH SUBSCRIBE UNSUBSCRIBE PSUBSCRIBE PUNSUBSCRIBE",
    ),
    ("databases, snapshots and users", "SELECT SAVE BGSAVE ACL"),
    ("the failover of a pair", "REPLICAOF"),
    (
        "connecting, and finding the primary",
        "HELLO AUTH PING ECHO QUIT RESET CLIENT COMMAND CONFIG INFO DEPLOYMENT ROLE SENTINEL CLUSTER ASKING READONLY READWRITE",
    ),
];
const INTERNAL_COMMANDS: &str = "DEBUG IDEMREPL SHARDS";

#[test]
fn each_command_is_stable_or_a_preview_or_internal() {
    let mut previews = BTreeSet::from_iter(command::all().iter().map(|spec| spec.name.to_uppercase()));
    let lists = STABLE_COMMANDS.iter().map(|(_, names)| *names);
    for name in lists
        .chain([INTERNAL_COMMANDS])
        .flat_map(|names| names.split(' '))
    {
        assert!(
            previews.remove(name),
            "{name} is not a command, or is listed twice"
        );
    }
    let code = |names: &str| format!("`{}`", names.replace(' ', "`, `"));
    let page = "reference/compatibility.md";
    let rows = STABLE_COMMANDS.map(|(purpose, names)| [purpose.to_owned(), code(names)]);
    check_table(page, "stable commands", ["for", "commands"], rows);
    let row = [code(&Vec::from_iter(previews).join(" "))];
    check_table(page, "preview commands", ["commands that are previews"], [row]);
}
