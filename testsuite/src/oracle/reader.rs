//! A client that reads the writers' keys. Every write that it observes must survive a crash.

use idem_protocol::idem::IdemRecord;
use idem_protocol::resp::value::Value;

use super::error::is_disk_error;
use super::state::Oracle;
use super::writer::{random_key, token_seq};
use crate::process::{Client, ClientError};
use crate::rng::Rng;

/// A reader of all writers' keys.
#[derive(Debug)]
pub struct Reader {
    rng: Rng,
    writers: usize,
    /// Reads that returned a value.
    pub observed: u64,
}

impl Reader {
    /// A reader for the keys of `writers` writers.
    pub fn new(writers: usize, rng: Rng) -> Reader {
        Reader {
            rng,
            writers,
            observed: 0,
        }
    }

    /// Reads until the connection breaks. The error is a violation.
    pub fn work(&mut self, client: &mut Client, oracle: &Oracle) -> Result<(), String> {
        loop {
            let key = random_key(self.writers, &mut self.rng);
            match client.call(&[b"GET", key.as_bytes()]) {
                Ok(Value::Null) => {}
                Ok(Value::Bulk(bytes)) => {
                    let (writer, seq) = revealed_operation(&bytes)
                        .ok_or_else(|| format!("{key} holds a value that no client wrote"))?;
                    oracle.observe(writer, seq);
                    self.observed += 1;
                }
                Ok(reply) if oracle.disk_may_fail && is_disk_error(&reply) => return Ok(()),
                Ok(other) => return Err(format!("GET {key} answered {other:?}")),
                Err(ClientError::Closed | ClientError::Io(_)) => return Ok(()),
                Err(error) => return Err(format!("reader: {error}")),
            }
        }
    }
}

/// The writer and number of the newest operation that a stored value reveals.
fn revealed_operation(bytes: &[u8]) -> Option<(usize, u64)> {
    match IdemRecord::decode_stored(bytes) {
        Ok(record) => token_seq(record.result).or_else(|| token_seq(record.owner)),
        Err(_) => token_seq(bytes),
    }
}
