//! The texts that describe a program's options: the short help, and the shell completions and man pages of `--generate`.

use clap_complete::Shell;
use clap_mangen::Man;

/// The values of `--generate` for a program without subcommands.
pub const GENERATE_WORDS: [&str; 6] = [
    "completions-bash",
    "completions-elvish",
    "completions-fish",
    "completions-powershell",
    "completions-zsh",
    "man",
];

/// An argument for `Command::mut_args` that limits `-h` to the options with these long names. `--help` still shows all.
pub fn short_help(names: &[&str]) -> impl Fn(clap::Arg) -> clap::Arg {
    |arg| {
        let is_shown = arg.get_long().is_some_and(|name| names.contains(&name));
        arg.hide_short_help(!is_shown)
    }
}

/// Renders `what`: `completions-SHELL`, `man` or `man-COMMAND[-SUBCOMMAND]`. Returns `None` for any other word.
pub fn generate(mut command: clap::Command, what: &str) -> Option<String> {
    command.build();
    let mut text = Vec::new();
    if let Some(shell) = what.strip_prefix("completions-") {
        let name = command.get_name().to_owned();
        clap_complete::generate(shell.parse::<Shell>().ok()?, &mut command, name, &mut text);
    } else {
        Man::new(find_command(&command, what.strip_prefix("man")?)?.clone())
            .render(&mut text)
            .expect("a vector accepts every write");
    }
    Some(String::from_utf8_lossy(&text).trim_end().to_owned())
}

/// Follows a path such as `-shards-add`. A command's name can contain hyphens too.
fn find_command<'a>(parent: &'a clap::Command, path: &str) -> Option<&'a clap::Command> {
    if path.is_empty() {
        return Some(parent);
    }
    let path = path.strip_prefix('-')?;
    parent
        .get_subcommands()
        .find_map(|child| find_command(child, path.strip_prefix(child.get_name())?))
}
