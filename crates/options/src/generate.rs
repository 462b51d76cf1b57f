//! `--generate`: shell completions and man pages.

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

/// Renders `what`: `completions-SHELL`, `man` or `man-COMMAND[-SUBCOMMAND]`. Returns `None` for any other word.
pub fn generate(mut command: clap::Command, what: &str) -> Option<String> {
    command.build();
    let mut text = Vec::new();
    if let Some(shell) = what.strip_prefix("completions-") {
        let name = command.get_name().to_owned();
        clap_complete::generate(shell.parse::<Shell>().ok()?, &mut command, name, &mut text);
    } else {
        let page = match what.strip_prefix("man-") {
            Some(path) => path
                .split('-')
                .try_fold(&command, |parent, name| parent.find_subcommand(name))
                .cloned(),
            None => (what == "man").then_some(command),
        };
        Man::new(page?)
            .render(&mut text)
            .expect("a vector accepts every write");
    }
    Some(String::from_utf8_lossy(&text).trim_end().to_owned())
}
