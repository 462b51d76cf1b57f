//! The parser for case files.

use super::pattern::Pattern;
use super::text::Reader;

/// One file of cases.
#[derive(Clone, Debug)]
pub struct CaseFile {
    /// The file name, for error messages.
    pub name: String,
    /// The cases, in order.
    pub cases: Vec<Case>,
}

/// One case. It starts with empty databases.
#[derive(Clone, Debug)]
pub struct Case {
    /// The text after `==`.
    pub title: String,
    /// The line number of the title, from 1.
    pub line: usize,
    /// The targets that the case applies to.
    pub scope: Scope,
    /// The steps with their line numbers.
    pub steps: Vec<(usize, CaseStep)>,
}

/// The targets that a case applies to. Every restriction must state a reason.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Scope {
    /// All targets.
    Everywhere,
    /// `ours-only REASON`: Redis has no such command, or idemd differs on purpose.
    OursOnly(String),
    /// `redis>=7.2 REASON`: older versions of Redis reply differently.
    RedisFrom((u32, u32), String),
}

impl Scope {
    /// `None` when the line is not a scope mark.
    fn parse(line: &str) -> Option<Result<Scope, String>> {
        let (word, reason) = line.split_once(' ').unwrap_or((line, ""));
        let reason = reason.trim().to_owned();
        let scope = if word == "ours-only" {
            Scope::OursOnly(reason.clone())
        } else {
            let version = word.strip_prefix("redis>=")?;
            let numbers = version
                .split_once('.')
                .and_then(|(major, minor)| Some((major.parse().ok()?, minor.parse().ok()?)));
            match numbers {
                Some(numbers) => Scope::RedisFrom(numbers, reason.clone()),
                None => return Some(Err(format!("`{version}` is not a version"))),
            }
        };
        Some(if reason.is_empty() {
            Err(format!("`{word}` needs a reason"))
        } else {
            Ok(scope)
        })
    }
}

/// One line of a case.
#[derive(Clone, Debug)]
pub enum CaseStep {
    /// `> COMMAND …` or `name> COMMAND …`: sent without waiting.
    Send {
        /// The connection's name; `a` by default.
        connection: String,
        /// The command.
        args: Vec<Vec<u8>>,
    },
    /// `< pattern` or `name< pattern`: the connection's next reply.
    Expect {
        /// The connection's name.
        connection: String,
        /// The expected reply.
        pattern: Pattern,
        /// The source text of the pattern.
        text: String,
    },
    /// `<< pattern` or `name<< pattern`: a further reply to a command that has several.
    Message {
        /// The connection's name.
        connection: String,
        /// The expected message.
        pattern: Pattern,
        /// The source text of the pattern.
        text: String,
    },
    /// `until-expired KEY`: polls EXISTS until the key has expired.
    UntilExpired(Vec<u8>),
    /// `repeat-if-expired KEY`: the steps so far needed the key. Without it, the case starts again with a longer `$ttl`.
    RepeatIfExpired(Vec<u8>),
    /// `restart`: the target crashes and restarts. All connections are lost.
    Restart,
}

/// Parses a case file. The error names the file and line.
pub fn parse(name: &str, text: &str) -> Result<CaseFile, String> {
    let mut file = CaseFile {
        name: name.to_owned(),
        cases: Vec::new(),
    };
    for (index, line) in text.lines().enumerate() {
        let number = index + 1;
        let line = line.trim();
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        if let Some(title) = line.strip_prefix("== ") {
            file.cases.push(Case {
                title: title.trim().to_owned(),
                line: number,
                scope: Scope::Everywhere,
                steps: Vec::new(),
            });
            continue;
        }
        let at = |error: String| format!("{name}:{number}: {error}");
        let case = file
            .cases
            .last_mut()
            .ok_or_else(|| at("no `== title` before this line".to_owned()))?;
        match Scope::parse(line) {
            Some(scope) if case.steps.is_empty() && case.scope == Scope::Everywhere => {
                case.scope = scope.map_err(at)?;
            }
            Some(_) => return Err(at("a case may have one mark, directly under its title".to_owned())),
            None => case.steps.push((number, parse_step(line).map_err(at)?)),
        }
    }
    for case in &file.cases {
        check_replies(case).map_err(|error| format!("{name}:{}: {error}", case.line))?;
    }
    Ok(file)
}

fn parse_step(line: &str) -> Result<CaseStep, String> {
    if line == "restart" {
        return Ok(CaseStep::Restart);
    }
    if let Some(key) = line.strip_prefix("until-expired ") {
        return Ok(CaseStep::UntilExpired(Reader::new(key).argument()?));
    }
    if let Some(key) = line.strip_prefix("repeat-if-expired ") {
        return Ok(CaseStep::RepeatIfExpired(Reader::new(key).argument()?));
    }
    let end = line
        .find(|c: char| !c.is_ascii_alphanumeric())
        .unwrap_or(line.len());
    let (connection, rest) = line.split_at(end);
    let connection = if connection.is_empty() { "a" } else { connection }.to_owned();
    if let Some(command) = rest.strip_prefix('>') {
        let mut reader = Reader::new(command);
        let mut args = Vec::new();
        while !reader.at_end() {
            args.push(reader.argument()?);
        }
        return if args.is_empty() {
            Err("no command".to_owned())
        } else {
            Ok(CaseStep::Send { connection, args })
        };
    }
    if let Some(pattern) = rest.strip_prefix("<<") {
        return Ok(CaseStep::Message {
            connection,
            pattern: Pattern::parse(pattern)?,
            text: pattern.trim().to_owned(),
        });
    }
    if let Some(pattern) = rest.strip_prefix('<') {
        return Ok(CaseStep::Expect {
            connection,
            pattern: Pattern::parse(pattern)?,
            text: pattern.trim().to_owned(),
        });
    }
    Err(format!("`{line}` is not a step"))
}

/// Checks that every command has one expected reply. A missing one would shift all later comparisons.
fn check_replies(case: &Case) -> Result<(), String> {
    let mut waiting = std::collections::BTreeMap::new();
    for (line, step) in &case.steps {
        match step {
            CaseStep::Send { connection, .. } => *waiting.entry(connection.clone()).or_insert(0) += 1,
            CaseStep::Expect { connection, .. } => match waiting.get_mut(connection) {
                Some(count) if *count > 0 => *count -= 1,
                _ => return Err(format!("line {line} expects a reply without a command")),
            },
            CaseStep::UntilExpired(_) | CaseStep::RepeatIfExpired(_) | CaseStep::Restart
                if waiting.values().any(|count| *count > 0) =>
            {
                return Err(format!("replies are still missing at line {line}"));
            }
            CaseStep::UntilExpired(_)
            | CaseStep::RepeatIfExpired(_)
            | CaseStep::Restart
            | CaseStep::Message { .. } => {}
        }
    }
    if waiting.values().any(|count| *count > 0) {
        Err("replies are missing at the end".to_owned())
    } else {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::{CaseStep, Scope, parse};

    #[test]
    fn steps_keep_their_line_numbers() {
        let text = "# about\n== one\n> PING\nb> ECHO \"a b\"\n< +PONG\nb< \"a b\"\n\n== two\nuntil-expired k\nrestart\n";
        let file = parse("x.case", text).unwrap();
        assert_eq!(file.cases.len(), 2);
        assert_eq!(file.cases[0].steps.len(), 4);
        let (line, CaseStep::Send { connection, args }) = &file.cases[0].steps[1] else {
            panic!("a command is sent")
        };
        assert_eq!(
            (*line, connection.as_str(), args[1].as_slice()),
            (4, "b", b"a b".as_slice())
        );
    }

    #[test]
    fn marks_set_the_scope_and_reason() {
        let text = "== a\nours-only no such command\n> PING\n< any\n== b\nredis>=7.2 new\n== c\n";
        let scopes: Vec<Scope> = parse("x.case", text)
            .unwrap()
            .cases
            .into_iter()
            .map(|case| case.scope)
            .collect();
        let expected = [
            Scope::OursOnly("no such command".to_owned()),
            Scope::RedisFrom((7, 2), "new".to_owned()),
            Scope::Everywhere,
        ];
        assert_eq!(scopes, expected);
    }

    #[test]
    fn syntax_errors_name_their_line() {
        for (text, expected) in [
            ("> PING", "x.case:1: no `== title`"),
            ("== a\nPING", "x.case:2: `PING` is not a step"),
            ("== a\nours-only", "x.case:2: `ours-only` needs a reason"),
            ("== a\nredis>=7.2", "needs a reason"),
            ("== a\nredis>=new things", "`new` is not a version"),
            ("== a\n> PING\n< any\nours-only late", "under its title"),
            ("== a\nours-only x\nours-only y", "one mark"),
            ("== a\n> PING", "replies are missing"),
            ("== a\n< +OK", "a reply without a command"),
            ("== a\n> PING\nrestart\n< any", "still missing"),
            ("== a\n>", "no command"),
            ("== a\n> PING \"", "no closing quote"),
        ] {
            let error = parse("x.case", text).unwrap_err();
            assert!(error.contains(expected), "`{text}`: {error}");
        }
    }
}
