//! A connection that treats a disconnect as the normal end of its work.

use idem_protocol::resp::value::Value;

use crate::process::client::encode_command;
use crate::process::{Client, ClientError};

/// One command's arguments.
pub type Command = Vec<Vec<u8>>;

pub(super) fn words(words: &[&[u8]]) -> Command {
    words.iter().map(|word| word.to_vec()).collect()
}

/// A connection to a server that is about to be killed.
#[derive(Debug)]
pub struct Connection {
    pub(super) client: Client,
    /// Whether the disk fails before the kill. If so, a refused write counts as a disconnect.
    pub(super) disk_may_fail: bool,
}

impl Connection {
    /// The next reply; `None` after a disconnect.
    pub(super) fn receive(&mut self) -> Result<Option<Value>, String> {
        match self.client.receive() {
            Ok(Value::Error(text))
                if self.disk_may_fail
                    && ["MISCONF", "IOERR", "EXECABORT"]
                        .iter()
                        .any(|code| text.starts_with(code)) =>
            {
                Ok(None)
            }
            Ok(value) => Ok(Some(value)),
            Err(ClientError::Closed) => Ok(None),
            Err(error) => Err(error.to_string()),
        }
    }

    /// Runs `commands` in a transaction and returns the replies in EXEC; `None` after a disconnect.
    pub(super) fn transaction(&mut self, commands: &[Command]) -> Result<Option<Vec<Value>>, String> {
        let multi = std::iter::once(words(&[b"MULTI"]));
        let exec = std::iter::once(words(&[b"EXEC"]));
        let all = multi.chain(commands.iter().cloned()).chain(exec);
        let bytes: Vec<u8> = all.flat_map(|command| encode(&command)).collect();
        if self.client.send_raw(&bytes).is_err() {
            return Ok(None);
        }
        for _ in 0..=commands.len() {
            if self.receive()?.is_none() {
                return Ok(None);
            }
        }
        match self.receive()? {
            Some(Value::Array(replies)) => Ok(Some(replies)),
            Some(other) => Err(format!("EXEC answered {other:?}")),
            None => Ok(None),
        }
    }
}

pub(super) fn encode(command: &Command) -> Vec<u8> {
    let words: Vec<&[u8]> = command.iter().map(Vec::as_slice).collect();
    encode_command(&words)
}
