//! The tables of the server's options and commands in the manuals come from the code.

use std::collections::BTreeMap;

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
