//! The contents of `cluster-secret-file`.

use std::path::Path;
use std::{fmt, io};

use idem_protocol::text::decode;
use ring::hmac;

use crate::certificates::{file_error, read_file};

/// A recorded handshake lets an attacker test guesses, so the secret must be too long to guess.
const SECRET_BYTES_MIN: usize = 16;

/// One secret, or two during a rotation. The default stands for a cluster without a secret. `Debug` omits them.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Secrets(pub(super) [Vec<u8>; 2]);

impl Secrets {
    /// Reads a file with one or two lines. Blank lines and surrounding white space do not count.
    ///
    /// # Errors
    /// The message names the file, and never quotes it.
    pub fn read(path: &Path) -> io::Result<Secrets> {
        Secrets::parse(&read_file(path)?).map_err(|problem| file_error(path, problem))
    }

    /// The number of different secrets: 1, or 2 during a rotation.
    pub fn count(&self) -> usize {
        1 + usize::from(self.0[0] != self.0[1])
    }

    /// A digest of `text` under each secret. Without the secret, a reader cannot test guesses of `text`.
    pub fn digests(&self, text: &str) -> impl Iterator<Item = [u8; 8]> {
        self.0[..self.count()].iter().map(move |secret| {
            // The prefix keeps a digest from being a proof of the handshake.
            let tag = hmac::sign(
                &hmac::Key::new(hmac::HMAC_SHA256, secret),
                format!("digest {text}").as_bytes(),
            );
            *tag.as_ref().first_chunk().expect("a tag has 32 bytes")
        })
    }

    /// Like [`Secrets::read`], from the file's contents.
    pub fn parse(bytes: &[u8]) -> Result<Secrets, String> {
        let text = decode(bytes).map_err(|error| error.to_string())?;
        // A file that was joined from the old and the new one has a byte order mark on its second line too.
        let lines = text
            .lines()
            .map(|line| line.trim_start_matches('\u{feff}').trim_ascii().as_bytes());
        match Vec::from_iter(lines.filter(|line| !line.is_empty()))[..] {
            ref lines if lines.iter().any(|line| line.len() < SECRET_BYTES_MIN) => Err(format!(
                "a secret needs at least {SECRET_BYTES_MIN} characters; create one with `openssl rand -hex 32`"
            )),
            [only] => Ok(Secrets([only.to_vec(), only.to_vec()])),
            [first, second] => Ok(Secrets([first.to_vec(), second.to_vec()])),
            _ => Err("the file must have one line, or two during a rotation".to_owned()),
        }
    }
}

impl fmt::Debug for Secrets {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("Secrets")
    }
}
