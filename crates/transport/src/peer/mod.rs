//! The proof that both ends of a link on the peer port know the cluster's secret.

mod handshake;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::{fmt, io};

use ring::hmac;

pub use self::handshake::{Handshake, PEER_MAGIC};
use crate::address::Address;
use crate::certificates::{file_error, read_file};

/// A recorded handshake lets an attacker test guesses, so the secret must be too long to guess.
const SECRET_BYTES_MIN: usize = 16;
/// A stranger chooses its own name, so the remembered rejections need a bound.
const REJECTIONS_MAX: usize = 64;

/// One secret, or two during a rotation. The default stands for a cluster without a secret. `Debug` omits them.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Secrets([Vec<u8>; 2]);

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
    pub fn parse(text: &[u8]) -> Result<Secrets, String> {
        let lines = text.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii);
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

/// A node's credentials for both directions of the peer port. Clones share them.
#[derive(Clone, Debug)]
pub struct PeerAuth {
    shared: Arc<Shared>,
    cluster_name: String,
}

#[derive(Debug)]
struct Shared {
    address: Address,
    secrets: Mutex<Secrets>,
    /// The last reason for each peer whose links fail.
    rejections: Mutex<BTreeMap<String, String>>,
}

impl PeerAuth {
    /// `address` is the client address that the node announces.
    pub fn new(address: Address, cluster_name: &str, secrets: Secrets) -> PeerAuth {
        PeerAuth {
            shared: Arc::new(Shared {
                address,
                secrets: Mutex::new(secrets),
                rejections: Mutex::default(),
            }),
            cluster_name: cluster_name.to_owned(),
        }
    }

    /// The same credentials without the cluster's name. Each shard of a deployment can have its own name.
    #[must_use]
    pub fn for_shards(&self) -> PeerAuth {
        PeerAuth {
            shared: Arc::clone(&self.shared),
            cluster_name: String::new(),
        }
    }

    /// Replaces the secrets for new links. Returns true if one was removed; the caller must then close the open links.
    pub fn set_secrets(&self, new: Secrets) -> bool {
        let old = std::mem::replace(&mut *lock(&self.shared.secrets), new.clone());
        old.0.iter().any(|secret| !new.0.contains(secret))
    }

    /// Begins the handshake of a link to the node that announces `peer`, or of an accepted link.
    ///
    /// # Errors
    /// The system has no random numbers.
    pub fn handshake(&self, peer: Option<&Address>) -> io::Result<Handshake> {
        Handshake::new(
            &self.shared.address,
            &self.cluster_name,
            &lock(&self.shared.secrets),
            peer,
        )
    }

    /// Notes why a link from or to `peer` has failed. Returns true if the caller should log it.
    ///
    /// A peer retries several times a second, in both directions. Its reason counts once until a link works.
    pub fn note_rejection(&self, peer: &str, reason: &str) -> bool {
        let mut rejections = lock(&self.shared.rejections);
        (rejections.len() < REJECTIONS_MAX || rejections.contains_key(peer))
            && rejections.insert(peer.to_owned(), reason.to_owned()).as_deref() != Some(reason)
    }

    /// A link to `peer` works.
    pub fn note_success(&self, peer: &str) {
        let mut rejections = lock(&self.shared.rejections);
        rejections.remove(peer);
        // Strangers must not silence the log for good.
        if rejections.len() >= REJECTIONS_MAX {
            rejections.clear();
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
