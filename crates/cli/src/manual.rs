//! Renders the help of a program as Markdown, for its page in `docs/reference`. A test of each program keeps the page equal.

use clap::{Arg, ArgAction, Command};

/// The heading in `--help` of the flags that [`shared_flags`] prints instead of each command.
pub const CONNECTION: &str = "Connection";

const COLUMNS_MAX: usize = 140;

/// A table of all commands, with links to their sections.
pub fn overview(program: &Command) -> String {
    let rows = commands_of(program).into_iter().map(|(name, command)| {
        let anchor = name.replace(' ', "-");
        format!("| [`{name}`](#{anchor}) | {} |\n", cell(&purpose(&command)))
    });
    "| command | purpose |\n|---|---|\n".to_owned() + &String::from_iter(rows)
}

/// A table of the connection flags and the global flags.
pub fn shared_flags(program: &Command) -> String {
    let commands = commands_of(program);
    let mut shared = Vec::<&Arg>::new();
    for argument in commands.iter().flat_map(|(_, command)| command.get_arguments()) {
        if is_shared(argument) && shared.iter().all(|known| known.get_id() != argument.get_id()) {
            shared.push(argument);
        }
    }
    table(shared)
}

/// A section for each command, with its purpose, usage, own arguments and examples.
pub fn sections(program: &Command) -> String {
    let mut blocks = Vec::new();
    for (name, mut command) in commands_of(program) {
        let usage = command.render_usage().to_string();
        let usage = Vec::from_iter(usage.trim_start_matches("Usage:").lines().map(str::trim));
        blocks.push(format!("### {name}\n"));
        blocks.push(paragraph(&purpose(&command)));
        blocks.push(format!("```text\n{}\n```\n", usage.join("\n")));
        let is_own = |argument: &&Arg| {
            !is_shared(argument)
                && !argument.is_hide_set()
                && !matches!(argument.get_action(), ArgAction::Help)
        };
        let mut own = Vec::from_iter(command.get_arguments().filter(is_own));
        own.sort_by_key(|argument| !argument.is_positional());
        blocks.push(table(own));
        let help = command.get_after_help().map(ToString::to_string);
        blocks.extend(help.iter().flat_map(|help| help.split("\n\n")).map(part_of_help));
    }
    blocks.join("\n")
}

/// Each command that can be run, with its whole name, such as `idemctl nodes add`.
fn commands_of(program: &Command) -> Vec<(String, Command)> {
    fn leaves(name: &str, command: &Command) -> Vec<(String, Command)> {
        if !command.has_subcommands() {
            return vec![(name.to_owned(), command.clone())];
        }
        let children = command
            .get_subcommands()
            .filter(|child| child.get_name() != "help");
        Vec::from_iter(children.flat_map(|child| leaves(&format!("{name} {child}"), child)))
    }
    let mut program = program.clone();
    program.build();
    leaves(program.get_name(), &program)
}

fn is_shared(argument: &Arg) -> bool {
    argument.is_global_set() || argument.get_help_heading() == Some(CONNECTION)
}

fn purpose(command: &Command) -> String {
    sentence(&command.get_about().map(ToString::to_string).unwrap_or_default())
}

/// clap removes the last full stop of a doc comment.
fn sentence(text: &str) -> String {
    format!("{}.", text.trim_end_matches('.'))
}

fn table(arguments: Vec<&Arg>) -> String {
    let rows = arguments.into_iter().map(|argument| {
        let help = argument.get_help().map(ToString::to_string).unwrap_or_default();
        // The help names a default in brackets if clap does not know it.
        let (help, named_default) = help.split_once(" [default: ").unwrap_or((&help, ""));
        let is_shown = argument.get_action().takes_values() && !argument.is_hide_default_value_set();
        let default = match argument.get_default_values().first() {
            Some(value) if is_shown => format!("`{}`", value.display()),
            _ if argument.is_required_set() => "required".to_owned(),
            _ => named_default.trim_end_matches(']').to_owned(),
        };
        format!("| `{argument}` | {default} | {} |\n", cell(&sentence(help)))
    });
    "| argument | default | meaning |\n|---|---|---|\n".to_owned() + &String::from_iter(rows)
}

/// A paragraph of the help. Its indented lines are examples or a table, which keep their layout.
fn part_of_help(part: &str) -> String {
    let lines = Vec::from_iter(part.lines());
    let language = if part.starts_with("Example") { "sh" } else { "text" };
    let is_indented = |line: &str| line.starts_with("  ");
    let runs = lines.chunk_by(|a, b| is_indented(a) == is_indented(b));
    let blocks = runs.map(|run| match is_indented(run[0]) {
        true => {
            let text = String::from_iter(run.iter().map(|line| format!("{}\n", &line[2..])));
            format!("```{language}\n{text}```\n")
        }
        false => paragraph(&run.join(" ")),
    });
    Vec::from_iter(blocks).join("\n")
}

fn paragraph(text: &str) -> String {
    let mut wrapped = String::new();
    let mut columns = 0;
    for word in with_code(text).split(' ') {
        let width = word.chars().count();
        if columns + 1 + width > COLUMNS_MAX {
            wrapped.push('\n');
            columns = 0;
        } else if columns > 0 {
            wrapped.push(' ');
            columns += 1;
        }
        wrapped += word;
        columns += width;
    }
    wrapped + "\n"
}

fn cell(text: &str) -> String {
    with_code(text).replace('|', "\\|")
}

/// Puts flags, permissions, paths and names into backticks, because Markdown would misread some of their characters.
fn with_code(text: &str) -> String {
    let mark = |word: &str| {
        let name = word.trim_start_matches('(');
        let name = name.trim_end_matches(['.', ',', ';', ':', ')']);
        let is_code = name.starts_with("--")
            || name.starts_with('+')
            || name.contains(['*', '_', '\\', '<', '@'])
            || (name.contains('/') && name != "I/O");
        match is_code {
            true => word.replacen(name, &format!("`{name}`"), 1),
            false => word.to_owned(),
        }
    };
    let parts = text.split('`').enumerate().map(|(index, part)| match index % 2 {
        0 => Vec::from_iter(part.split(' ').map(mark)).join(" "),
        _ => part.to_owned(),
    });
    Vec::from_iter(parts).join("`")
}

#[cfg(test)]
mod tests {
    use super::part_of_help;

    #[test]
    fn prose_gets_code_marks_and_indented_lines_keep_their_layout() {
        assert_eq!(
            part_of_help("With --yes, see `a --b` (wal/*.bin):\n  0  fine\nThat is all."),
            "With `--yes`, see `a --b` (`wal/*.bin`):\n\n```text\n0  fine\n```\n\nThat is all.\n"
        );
        assert_eq!(
            part_of_help("Example:\n  a --b"),
            "Example:\n\n```sh\na --b\n```\n"
        );
    }
}
