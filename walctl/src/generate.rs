//! `walctl --generate`: shell completions and man pages.

use clap::CommandFactory;
use clap_complete::Shell;
use clap_mangen::Man;

use crate::cli::Cli;
use crate::exit::{Context, Error, Exit, Result};
use crate::output::Output;

pub(crate) fn run(what: &str, out: &mut Output) -> Result<Exit> {
    let unknown = || Error::usage(format!("cannot generate `{what}`; see walctl --help"));
    let mut command = Cli::command();
    command.build();
    let mut text = Vec::new();
    if let Some(shell) = what.strip_prefix("completions-") {
        let shell: Shell = shell.parse().map_err(|_| unknown())?;
        clap_complete::generate(shell, &mut command, "walctl", &mut text);
    } else {
        let page = match what.strip_prefix("man-") {
            Some(name) => command.find_subcommand(name).cloned(),
            None => (what == "man").then_some(command),
        };
        Man::new(page.ok_or_else(unknown)?)
            .render(&mut text)
            .context("rendering the man page")?;
    }
    out.text(String::from_utf8_lossy(&text).trim_end())?;
    Ok(Exit::Clean)
}
