//! Asks one running program about all operations, with one line of JSON in each direction.
//!
//! Each answer repeats its key. A stray line would otherwise shift all later answers to the wrong operations.

use std::io;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use idem_cli::PASSWORD_VARIABLE;
use idem_protocol::idem::RESULT_BYTES_MAX;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufRead, AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::process::{Child, ChildStderr, ChildStdin, ChildStdout, Command};
use tokio::task::JoinHandle;
use tokio::time::timeout;

use super::action::{Action, Decision};
use super::ask::{answer_text, cannot_start, note_of};
use crate::exit::{Error, Result};
use crate::operation::Operation;
use crate::output::{escaped, key_word, note, to_json};
use crate::result;

/// JSON can spend six bytes on each byte of a result.
const ANSWER_BYTES_MAX: usize = 8 * RESULT_BYTES_MAX;
const QUOTED_BYTES_MAX: usize = 120;
const STDERR_LINE_BYTES_MAX: usize = 4096;
/// After the end of its input, the program has this long to exit.
const EXIT_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Clone, Copy)]
pub(super) struct Settings {
    pub(super) accepts_raw: bool,
    pub(super) reads_binary_keys: bool,
    /// The limit for each answer.
    pub(super) timeout: Duration,
}

pub(super) struct StreamProgram {
    settings: Settings,
    child: Child,
    stdin: ChildStdin,
    stdout: BufReader<ChildStdout>,
    forwarder: JoinHandle<()>,
}

#[derive(Serialize)]
struct Question<'a> {
    key: &'a str,
    db: u8,
    hashed: bool,
    operation: Option<&'a str>,
    created_ms: Option<u64>,
    forgotten: bool,
    name: &'a str,
    note: &'a str,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Answer {
    key: String,
    answer: Verdict,
    result: Option<String>,
    status: Option<u16>,
    content_type: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
enum Verdict {
    Done,
    NotDone,
    Unknown,
}

impl StreamProgram {
    pub(super) fn start(path: &Path, settings: Settings) -> Result<StreamProgram> {
        let mut child = Command::new(path)
            .env_remove(PASSWORD_VARIABLE)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .map_err(|error| cannot_start(path, &error))?;
        let pipes = child
            .stdin
            .take()
            .zip(child.stdout.take())
            .zip(child.stderr.take());
        let ((stdin, stdout), stderr) = pipes.expect("all three are piped");
        Ok(StreamProgram {
            settings,
            child,
            stdin,
            stdout: BufReader::new(stdout),
            forwarder: tokio::spawn(forward(stderr)),
        })
    }

    /// After an error, no later answer can be trusted, so the caller must stop.
    pub(super) async fn ask(&mut self, operation: &Operation, id: Option<&str>) -> Result<Decision> {
        let key = escaped(&operation.key);
        if key.as_bytes() != operation.key && !self.settings.reads_binary_keys {
            return Ok(Err(
                r"the key has a backslash or an unprintable byte; pass --binary-keys if the program decodes \\ and \xNN".to_owned(),
            ));
        }
        let note = match note_of(operation, self.settings.reads_binary_keys) {
            Ok(note) => note,
            Err(reason) => return Ok(Err(reason)),
        };
        let question = Question {
            key: &key,
            db: operation.db,
            hashed: operation.is_http(),
            operation: id,
            created_ms: operation.record.created_ms,
            forgotten: operation.is_forgotten(),
            name: &escaped(&operation.label.name),
            note: &note,
        };
        let answer = self.exchange(&question).await.map_err(|problem| {
            let key = key_word(&operation.key);
            Error::unresolved(format!(
                "idemctl has asked about {key}, and the program {problem}"
            ))
        })?;
        Ok(match answer.answer {
            Verdict::Done => {
                let is_raw = self.settings.accepts_raw;
                let response = answer
                    .status
                    .map(|status| (status, answer.content_type.as_deref()));
                result::decode(
                    answer.result.unwrap_or_default().as_bytes(),
                    is_raw,
                    answer.content_type.as_deref(),
                )
                .and_then(|bytes| result::encode_checked(operation.attempt(), bytes, response, is_raw))
                .map(Action::Complete)
            }
            Verdict::NotDone => Ok(Action::Abort),
            Verdict::Unknown => Err("the program has answered `unknown`".to_owned()),
        })
    }

    /// The error continues a sentence that begins with "the program".
    async fn exchange(&mut self, question: &Question<'_>) -> std::result::Result<Answer, String> {
        let limit = self.settings.timeout;
        let write_and_read = async {
            self.stdin
                .write_all((to_json(question) + "\n").as_bytes())
                .await?;
            read_line(&mut self.stdout, ANSWER_BYTES_MAX).await
        };
        let line = match timeout(limit, write_and_read).await {
            Ok(Ok(line)) if !line.is_empty() => line,
            Ok(_) => return Err("has exited, or has closed its input or output".to_owned()),
            Err(_) => {
                return Err(format!(
                    "has not answered within {limit:?}; it must flush its output after each line"
                ));
            }
        };
        let quoted = || escaped(line[..line.len().min(QUOTED_BYTES_MAX)].trim_ascii_end());
        let answer = answer_text(&line)
            .map_err(str::to_owned)
            .and_then(|text| serde_json::from_str::<Answer>(text).map_err(|error| error.to_string()));
        match answer {
            Ok(answer) if answer.key == question.key => Ok(answer),
            Ok(_) => Err(format!("has answered for another key: `{}`", quoted())),
            Err(error) => Err(format!(
                "has printed `{}`, which is not an answer: {}",
                quoted(),
                escaped(error)
            )),
        }
    }

    /// Ends the program's input, and kills the program if it does not exit.
    pub(super) async fn finish(mut self) {
        drop(self.stdin);
        // The program's last messages often explain its failure.
        let _ = timeout(EXIT_TIMEOUT, async {
            tokio::join!(self.child.wait(), self.forwarder)
        })
        .await;
    }
}

/// The program may repeat a key, so its messages are escaped too.
async fn forward(stderr: ChildStderr) {
    let mut stderr = BufReader::new(stderr);
    while let Ok(line) = read_line(&mut stderr, STDERR_LINE_BYTES_MAX).await
        && !line.is_empty()
    {
        note(format!("program: {}", escaped(line.trim_ascii_end())));
    }
}

/// Reads through the next newline, but at most `bytes_max` bytes. The line is empty at the end of the pipe.
async fn read_line(pipe: &mut (impl AsyncBufRead + Unpin), bytes_max: usize) -> io::Result<Vec<u8>> {
    let mut line = Vec::new();
    pipe.take(bytes_max as u64).read_until(b'\n', &mut line).await?;
    Ok(line)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `tail` prints nothing before the end of its input, like a program that does not flush.
    #[tokio::test]
    async fn a_silent_program_times_out() {
        let settings = Settings {
            accepts_raw: false,
            reads_binary_keys: false,
            timeout: Duration::from_millis(50),
        };
        let mut program = StreamProgram::start(Path::new("tail"), settings).unwrap();
        let question = Question {
            key: "k",
            db: 0,
            hashed: false,
            operation: None,
            created_ms: None,
            forgotten: false,
            name: "",
            note: "",
        };
        let problem = program.exchange(&question).await.err().unwrap();
        assert!(problem.contains("must flush"), "{problem}");
    }
}
