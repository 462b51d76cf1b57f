//! The proof that both ends of a link on the peer port know the cluster's secret.

mod handshake;
mod secrets;

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

pub use self::handshake::{Handshake, PEER_MAGIC};
pub use self::secrets::Secrets;
use crate::Address;

/// A stranger chooses its own name, so the remembered rejections need a bound.
const REJECTIONS_MAX: usize = 64;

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
