//! Asks the operator's program whether an operation has taken effect.

use std::ffi::OsStr;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use idem_cli::PASSWORD_VARIABLE;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::process::{Child, Command};

use super::action::{Action, Decision};
use crate::exit::{Error, Result};
use crate::operation::Operation;
use crate::output::escaped;
use crate::result;

/// The limit for one answer.
pub(super) const TIMEOUT: Duration = Duration::from_secs(30);
/// A longer first line is no answer. Output that is cut off therefore always has too large a result.
const FIRST_LINE_BYTES_MAX: usize = 1024;
const STDOUT_BYTES_MAX: usize = FIRST_LINE_BYTES_MAX + 1 + result::INPUT_BYTES_MAX + 1;
const STDERR_BYTES_MAX: usize = 500;
const VARIABLE_BYTES_MAX: usize = 4096;

pub(super) struct Program<'a> {
    pub(super) path: &'a Path,
    /// stdin has each key without this many bytes, as a `resolve_abandoned` callback does.
    pub(super) prefix_bytes: usize,
    pub(super) accepts_raw: bool,
    pub(super) reads_binary_keys: bool,
}

impl Program<'_> {
    /// Fails only if the program cannot start.
    pub(super) async fn ask(&self, operation: &Operation, id: Option<&str>) -> Result<Decision> {
        let key = &operation.key[..];
        let input = &key[self.prefix_bytes..];
        let fits_variable = key.len() <= VARIABLE_BYTES_MAX && !key.contains(&0);
        let is_plain = fits_variable && !key.contains(&b'\n') && !is_changed_by_read(input);
        if !is_plain && !self.reads_binary_keys {
            return Ok(Err(format!(
                "the key has a NUL, a newline, a backslash, outer whitespace or over {VARIABLE_BYTES_MAX} bytes; pass --binary-keys if the program reads stdin exactly"
            )));
        }
        let note = match note_of(operation, self.reads_binary_keys) {
            Ok(note) => note,
            Err(reason) => return Ok(Err(reason)),
        };
        // Clients choose the keys, so a key never reaches a shell or a command line.
        let child = Command::new(self.path)
            .env_remove(PASSWORD_VARIABLE)
            .env_remove("IDEM_KEY")
            .envs(fits_variable.then(|| ("IDEM_KEY", OsStr::from_bytes(key))))
            .env("IDEM_DB", operation.db.to_string())
            .env("IDEM_HASHED", if operation.is_http() { "1" } else { "" })
            .env("IDEM_OPERATION", id.unwrap_or_default())
            .env("IDEM_NAME", escaped(&operation.label.name))
            .env("IDEM_NOTE", note)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .map_err(|error| cannot_start(self.path, &error))?;
        let ran = tokio::time::timeout(TIMEOUT, exchange(child, input)).await;
        Ok(match ran {
            Err(_) => Err(format!(
                "the program has not finished within {} seconds",
                TIMEOUT.as_secs()
            )),
            Ok(Err(error)) => Err(format!("cannot read the program's output: {error}")),
            Ok(Ok((status, stdout, _))) if status.success() => self.decide(operation, &stdout),
            // The program may repeat the key, so its messages are escaped too.
            Ok(Ok((status, _, stderr))) => Err(format!(
                "the program has failed, {status}: {}",
                escaped(stderr.trim_ascii())
            )),
        })
    }

    fn decide(&self, operation: &Operation, stdout: &[u8]) -> Decision {
        let mut parts = stdout.splitn(2, |byte| *byte == b'\n');
        let (line, bytes) = (parts.next().unwrap_or_default(), parts.next().unwrap_or_default());
        let unknown = || {
            format!(
                "the program has answered `{}`",
                escaped(&line[..line.len().min(80)])
            )
        };
        if line.len() > FIRST_LINE_BYTES_MAX {
            return Err(unknown());
        }
        let text = answer_text(line).map_err(|problem| format!("{}: {problem}", unknown()))?;
        let mut words = text.trim_end().splitn(3, ' ');
        let response = match (words.next(), words.next()) {
            (Some("not-done"), None) => return Ok(Action::Abort),
            (Some("done"), None) => None,
            (Some("done"), Some(status)) => Some((status.parse().map_err(|_| unknown())?, words.next())),
            _ => return Err(unknown()),
        };
        // The result has its own byte order mark if the program has copied it from a file.
        let bytes = result::decode(bytes, self.accepts_raw, response.and_then(|(_, name)| name))?;
        result::encode_checked(operation.attempt(), bytes, response, self.accepts_raw).map(Action::Complete)
    }
}

/// The kernel reads a script's first line, and its error about that line seems to be about the file.
pub(super) fn cannot_start(path: &Path, error: &std::io::Error) -> Error {
    let message = Error::new(format!("cannot start {}: {error}", path.display()));
    match path.is_file() && error.kind() != std::io::ErrorKind::PermissionDenied {
        true => {
            message.and("Check its line `#!`, and save it without a byte order mark and with LF line endings")
        }
        false => message,
    }
}

/// One line of a program, without a byte order mark. UTF-16 is an error, because its newline ends one byte after `line` does.
pub(super) fn answer_text(line: &[u8]) -> std::result::Result<&str, &'static str> {
    let text = str::from_utf8(line).map_err(|_| "the line is not UTF-8")?;
    Ok(text.trim_start_matches('\u{feff}'))
}

/// The application's text for the program, or the reason not to ask. A provider would not know an order whose number was escaped.
pub(super) fn note_of(operation: &Operation, decodes_escapes: bool) -> std::result::Result<String, String> {
    let text = operation.label.application_text();
    let note = escaped(text);
    match decodes_escapes || note.as_bytes() == text {
        true => Ok(note),
        false => Err(
            r"the note has a backslash or an unprintable byte; pass --binary-keys if the program ignores it, or decodes \\ and \xNN".to_owned(),
        ),
    }
}

/// A shell's `read` trims whitespace. Without `-r`, it also drops backslashes.
fn is_changed_by_read(line: &[u8]) -> bool {
    line.trim_ascii() != line || line.contains(&b'\\')
}

/// Returns the exit status and the beginnings of stdout and stderr.
async fn exchange(mut child: Child, input: &[u8]) -> io::Result<(ExitStatus, Vec<u8>, Vec<u8>)> {
    let pipes = child
        .stdin
        .take()
        .zip(child.stdout.take())
        .zip(child.stderr.take());
    let ((mut stdin, stdout), stderr) = pipes.expect("all three are piped");
    // A program may exit without reading its input.
    let write = async move { _ = stdin.write_all(input).await };
    let ((), stdout, stderr) = tokio::join!(
        write,
        drain(stdout, STDOUT_BYTES_MAX),
        drain(stderr, STDERR_BYTES_MAX)
    );
    Ok((child.wait().await?, stdout?, stderr?))
}

/// Reads to the end, and keeps the first `bytes_max` bytes.
async fn drain(mut pipe: impl AsyncRead + Unpin, bytes_max: usize) -> io::Result<Vec<u8>> {
    let mut head = Vec::new();
    (&mut pipe).take(bytes_max as u64).read_to_end(&mut head).await?;
    tokio::io::copy(&mut pipe, &mut tokio::io::sink()).await?;
    Ok(head)
}
