//! Runs the `console` blocks that read a prepared log, in README and in the guides, and compares the output.
//!
//! * `$ walctl …` is a command. Its stdout and then its stderr follow. A last line such as `[exit code 4]` reports a failure.
//! * `[…]` matches any text in a line, and `...` matches any lines.
//! * Absolute paths are mapped into a temporary directory.
//! * `<!-- log: torn, clean at /backup/idemd -->` installs fixtures for the block below it. After `<!-- log: same -->`,
//!   a block continues with the files of the previous one.
//! * A block without such a comment needs servers, and `testsuite/guides/transcript.py` runs it.

use std::path::{Path, PathBuf};
use std::process::Command;

use idem_harness::docs::matches;

use crate::support::fixtures;

/// The default path of a fixture.
const DATA: &str = "/var/lib/idemd";

#[test]
fn every_command_on_a_prepared_log_prints_the_documented_output() {
    let repository = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let guides = std::fs::read_dir(repository.join("docs/guides")).unwrap();
    let pages = guides.map(|entry| entry.unwrap().path());
    let (mut failures, mut block_count) = (Vec::new(), 0);
    for page in pages.chain([repository.join("README.md")]) {
        let text = std::fs::read_to_string(&page).unwrap();
        let mut root = FakeRoot::new();
        for block in parse(&text).unwrap_or_else(|error| panic!("{}: {error}", page.display())) {
            block_count += 1;
            if let Err(failure) = run(&block, &mut root) {
                failures.push(format!("{}: {failure}", page.display()));
            }
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    assert!(block_count >= 10, "only {block_count} blocks were found");
}

/// A fenced block with its fixtures and commands.
#[derive(Debug)]
struct Block {
    logs: Option<Vec<(String, String)>>,
    commands: Vec<RunbookCommand>,
}

#[derive(Debug)]
struct RunbookCommand {
    line: usize,
    words: Vec<String>,
    expected: Vec<String>,
    code: i32,
}

fn parse(text: &str) -> Result<Vec<Block>, String> {
    let mut blocks = Vec::new();
    let mut open: Option<Block> = None;
    let mut lines = text.lines().enumerate();
    while let Some((index, line)) = lines.next() {
        let number = index + 1;
        let Some(block) = &mut open else {
            if let Some(comment) = line.strip_prefix("<!-- log: ") {
                let names = comment.strip_suffix(" -->");
                let names = names.ok_or(format!("line {number}: an open comment"))?;
                if lines.next().is_none_or(|(_, line)| line != "```console") {
                    return Err(format!("line {number}: no console block follows"));
                }
                open = Some(Block {
                    logs: (names != "same").then(|| parse_logs(names)),
                    commands: Vec::new(),
                });
            }
            continue;
        };
        if line == "```" {
            if block.commands.is_empty() {
                return Err(format!("line {number}: a block without a command"));
            }
            blocks.extend(open.take());
        } else if let Some(command) = line.strip_prefix("$ ") {
            block.commands.push(RunbookCommand {
                line: number,
                words: split(command),
                expected: Vec::new(),
                code: 0,
            });
        } else {
            let step = block.commands.last_mut();
            let step = step.ok_or(format!("line {number}: output without a command"))?;
            let code = line.strip_prefix("[exit code ");
            match code.and_then(|code| code.strip_suffix(']')) {
                Some(code) => step.code = code.parse().map_err(|_| format!("line {number}: no exit code"))?,
                None => step.expected.push(line.to_owned()),
            }
        }
    }
    match open {
        Some(_) => Err("a block is not closed".to_owned()),
        None => Ok(blocks),
    }
}

fn parse_logs(names: &str) -> Vec<(String, String)> {
    let pairs = names
        .split(", ")
        .map(|name| name.split_once(" at ").unwrap_or((name, DATA)));
    pairs
        .map(|(name, path)| (name.to_owned(), path.to_owned()))
        .collect()
}

/// Splits at spaces, except inside single quotes.
fn split(command: &str) -> Vec<String> {
    let mut words = vec![String::new()];
    for (index, part) in command.split('\'').enumerate() {
        if index % 2 == 1 {
            words.last_mut().unwrap().push_str(part);
            continue;
        }
        for (index, piece) in part.split(' ').enumerate() {
            if index > 0 {
                words.push(String::new());
            }
            words.last_mut().unwrap().push_str(piece);
        }
    }
    words.retain(|word| !word.is_empty());
    words
}

/// A temporary directory that acts as the file system root.
struct FakeRoot {
    directory: tempfile::TempDir,
}

impl FakeRoot {
    fn new() -> FakeRoot {
        FakeRoot {
            directory: tempfile::tempdir().unwrap(),
        }
    }

    fn path(&self, absolute: &str) -> PathBuf {
        self.directory.path().join(absolute.trim_start_matches('/'))
    }

    fn run(&self, step: &RunbookCommand) -> Result<(Vec<String>, i32), String> {
        let (program, arguments) = step.words.split_first().ok_or("no command")?;
        let program = match program.as_str() {
            "walctl" => env!("CARGO_BIN_EXE_walctl"),
            other => return Err(format!("{other} is not run here")),
        };
        let arguments = arguments.iter().map(|word| match word.starts_with('/') {
            true => self.path(word).into_os_string(),
            false => word.into(),
        });
        let mut command = Command::new(program);
        command.args(arguments).current_dir(self.directory.path());
        let output = crate::support::output_with_timeout(command);
        let text = crate::support::stdout(&output) + &crate::support::stderr(&output);
        let text = text.replace(self.directory.path().to_str().unwrap(), "");
        let lines = text.lines().map(|line| line.trim_end().to_owned());
        Ok((lines.collect(), crate::support::code(&output)))
    }
}

fn run(block: &Block, root: &mut FakeRoot) -> Result<(), String> {
    if let Some(logs) = &block.logs {
        *root = FakeRoot::new();
        for (name, path) in logs {
            let path = root.path(path);
            fixtures::copy(name, &path);
        }
    }
    for step in &block.commands {
        let command = format!("line {}: {}", step.line, step.words.join(" "));
        let (found, code) = root.run(step).map_err(|error| format!("{command}: {error}"))?;
        if !matches(&step.expected, &found) {
            return Err(format!("{command}\n{}", found.join("\n")));
        }
        if code != step.code {
            return Err(format!("{command}: exit code {code} instead of {}", step.code));
        }
    }
    Ok(())
}

// The harness must be able to fail.

#[test]
fn an_incorrect_page_fails() {
    let check = |text: &str| {
        let blocks = parse(text)?;
        let mut root = FakeRoot::new();
        blocks.iter().try_for_each(|block| run(block, &mut root))
    };
    let same = "<!-- log: same -->\n";
    let verify = "<!-- log: killed -->\n```console\n$ walctl verify /var/lib/idemd\n";
    let good = format!("{verify}CLEAN: the log is valid[…]\n...\n```\n");
    assert_eq!(check(&good), Ok(()));
    for (text, words) in [
        (format!("{same}```console\n```\n"), "without a command"),
        (
            format!("{same}```console\nCLEAN\n```\n"),
            "output without a command",
        ),
        (
            format!("{same}```\n$ walctl --version\n```\n"),
            "no console block",
        ),
        (format!("{same}```console\n$ walctl --version\n"), "not closed"),
        (
            format!("{same}```console\n$ rm -r /\n```\n"),
            "rm is not run here",
        ),
        (
            format!("{verify}CLEAN: the log is complete[…]\n...\n```\n"),
            "CLEAN: the log is valid",
        ),
        (
            format!("{verify}CLEAN: the log is valid[…]\n...\n[exit code 4]\n```\n"),
            "exit code 0 instead of 4",
        ),
    ] {
        let error = check(&text).unwrap_err();
        assert!(error.contains(words), "{text}: {error}");
    }
}
