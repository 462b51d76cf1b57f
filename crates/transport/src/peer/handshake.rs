//! The first bytes of a link on the peer port, as a state machine without I/O.
//!
//! ```text
//! dialer                                   acceptor
//!   greeting: magic, version, nonce, address, cluster name ─▶
//!                                          ◀─ greeting
//!   two proofs, one per secret ────────────▶
//!                                          ◀─ one proof, or zeros
//! ```
//!
//! A proof is HMAC-SHA-256 over the side's name and both greetings.
//!
//! * The nonces prevent a replay, and the side's name prevents a reflection.
//! * The acceptor's address prevents a relay: a process at a dead node's address cannot pass a proof to another node.
//! * The dialer proves first, so a stranger that merely connects gets nothing to test its guesses against.

use std::io::{self, ErrorKind};

use idem_tls_errors::looks_like_tls;
use ring::hmac::{self, HMAC_SHA256, Key};
use ring::rand::{SecureRandom, SystemRandom};

use super::secrets::Secrets;
use crate::Address;

/// The first bytes of a greeting.
pub const PEER_MAGIC: &[u8; 8] = b"IDEMPEER";
const VERSION: u8 = 1;
const NONCE_BYTES: usize = 32;
const PROOF_BYTES: usize = 32;
/// The magic, the version, the nonce and the length of the address.
const HEADER_BYTES: usize = PEER_MAGIC.len() + 1 + NONCE_BYTES + 2;
/// A host name in brackets, a colon and a port; a space and the cluster's name.
const ADDRESS_BYTES_MAX: usize = 263 + 1 + 128;

const DIALER: &[u8] = b"dialer";
const ACCEPTOR: &[u8] = b"acceptor";
const WRONG_SECRET: &str =
    "the two nodes do not share a secret; give both the same cluster-secret-file, even if one has none now";

/// One side of a handshake. The caller alternates [`Handshake::take_output`] and [`Handshake::receive`].
#[derive(Debug)]
pub struct Handshake {
    keys: [Key; 2],
    /// The node that the dialer expects. The acceptor has none.
    expected: Option<Address>,
    name: String,
    own_greeting: Vec<u8>,
    /// The peer's greeting, and then its proofs.
    input: Vec<u8>,
    /// The peer's address and the length of its greeting, once that is complete.
    peer: Option<(Address, usize)>,
    output: Vec<u8>,
    is_proven: bool,
    is_between_shards: bool,
}

impl Handshake {
    pub(super) fn new(
        own: &Address,
        name: &str,
        secrets: &Secrets,
        expected: Option<&Address>,
    ) -> io::Result<Handshake> {
        let (mut nonce, address) = ([0; NONCE_BYTES], format!("{own} {name}"));
        SystemRandom::new()
            .fill(&mut nonce)
            .map_err(|_| io::Error::other("the system has no random numbers"))?;
        let length = u16::try_from(address.len())
            .map_err(io::Error::other)?
            .to_le_bytes();
        let own_greeting = [PEER_MAGIC, &[VERSION][..], &nonce, &length, address.as_bytes()].concat();
        Ok(Handshake {
            keys: secrets.0.each_ref().map(|secret| Key::new(HMAC_SHA256, secret)),
            expected: expected.cloned(),
            output: expected.map(|_| own_greeting.clone()).unwrap_or_default(),
            name: name.to_owned(),
            own_greeting,
            input: Vec::new(),
            peer: None,
            is_proven: false,
            is_between_shards: false,
        })
    }

    /// The bytes to send. After an error, they tell the peer the reason.
    pub fn take_output(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.output)
    }

    /// The address that the peer claims. It is proven only when the handshake has ended.
    pub fn peer(&self) -> Option<&Address> {
        self.peer.as_ref().map(|(address, _)| address)
    }

    /// Whether the dialer has sent no cluster name. The acceptor must then allow only a link between shards.
    pub fn is_between_shards(&self) -> bool {
        self.is_between_shards
    }

    /// The most bytes that the caller may read now, because the link's first message follows. 0 means that both sides
    /// are proven.
    pub fn wanted_bytes(&self) -> usize {
        let end = match (&self.peer, &self.expected) {
            _ if self.is_proven => return 0,
            (None, _) => HEADER_BYTES + self.address_bytes().unwrap_or(0),
            (Some((_, greeting)), Some(_)) => greeting + PROOF_BYTES,
            (Some((_, greeting)), None) => greeting + 2 * PROOF_BYTES,
        };
        // Only a failed handshake has no missing bytes here.
        (end - self.input.len()).max(1)
    }

    /// Takes at most [`Handshake::wanted_bytes`]. After an error, the caller sends the output and closes the link.
    ///
    /// # Errors
    /// `PermissionDenied`, with a sentence for the operator.
    pub fn receive(&mut self, bytes: &[u8]) -> io::Result<()> {
        let is_complete = bytes.len() >= self.wanted_bytes();
        self.input.extend_from_slice(bytes);
        match self.peer {
            None => self.read_greeting(),
            Some((_, greeting_bytes)) if is_complete => self.check_proofs(greeting_bytes),
            Some(_) => Ok(()),
        }
        .map_err(|reason| io::Error::new(ErrorKind::PermissionDenied, reason))
    }

    fn address_bytes(&self) -> Option<usize> {
        let length = self.input.get(..HEADER_BYTES)?.last_chunk()?;
        Some(u16::from_le_bytes(*length).into())
    }

    fn read_greeting(&mut self) -> Result<(), String> {
        let result = self.parse_greeting();
        if self.expected.is_none() && result != Ok(None) {
            self.output.clone_from(&self.own_greeting);
        }
        let Some((address, name)) = result? else {
            return Ok(());
        };
        // Clients would fail only once the node with the wrong name is the primary.
        let dialer_name = if self.expected.is_some() {
            &self.name
        } else {
            &name
        };
        self.is_between_shards = dialer_name.is_empty();
        if name != self.name && !self.is_between_shards {
            self.peer = Some((address, self.input.len()));
            return Err(format!(
                "its cluster-name is {name:?}, and this node's is {:?}",
                self.name
            ));
        }
        if let Some(expected) = &self.expected {
            if address != *expected {
                return Err(format!("it announces itself as {address}"));
            }
            let signed = self.signed(DIALER, &self.input);
            for key in &self.keys {
                self.output.extend_from_slice(hmac::sign(key, &signed).as_ref());
            }
        }
        self.peer = Some((address, self.input.len()));
        Ok(())
    }

    fn parse_greeting(&self) -> Result<Option<(Address, String)>, String> {
        let input = &self.input[..];
        // A RESP error begins with `-`.
        if looks_like_tls(input) || input.starts_with(b"-") {
            return Err(
                "only one node uses TLS, or this is a client port; check tls-replication and the peer port"
                    .into(),
            );
        }
        if input.len() >= PEER_MAGIC.len() && !input.starts_with(PEER_MAGIC) {
            return Err("it is not a cluster node; the peer port is not for clients".to_owned());
        }
        if let Some(version) = input.get(PEER_MAGIC.len()).filter(|version| **version != VERSION) {
            return Err(format!(
                "its peer protocol has version {version}, and this node's has version {VERSION}; upgrade the older node"
            ));
        }
        let invalid = || "its greeting has an invalid address".to_owned();
        match self.address_bytes() {
            Some(length) if length > ADDRESS_BYTES_MAX => Err(invalid()),
            Some(length) if input.len() == HEADER_BYTES + length => {
                let text = str::from_utf8(&input[HEADER_BYTES..]).map_err(|_| invalid())?;
                let (address, name) = text.split_once(' ').ok_or_else(invalid)?;
                Ok(Some((address.parse().map_err(|_| invalid())?, name.to_owned())))
            }
            _ => Ok(None),
        }
    }

    fn check_proofs(&mut self, greeting_bytes: usize) -> Result<(), String> {
        let (greeting, proofs) = self.input.split_at(greeting_bytes);
        let signed = self.signed(if self.expected.is_some() { ACCEPTOR } else { DIALER }, greeting);
        let is_shared = |key: &&Key| {
            let mut proofs = proofs.chunks(PROOF_BYTES);
            proofs.any(|proof| hmac::verify(key, &signed, proof).is_ok())
        };
        let shared = self.keys.iter().find(is_shared);
        if self.expected.is_none() {
            let proof = |key| {
                hmac::sign(key, &self.signed(ACCEPTOR, greeting))
                    .as_ref()
                    .to_vec()
            };
            self.output = shared.map_or(vec![0; PROOF_BYTES], proof);
        }
        self.is_proven = shared.is_some();
        shared.map(drop).ok_or_else(|| WRONG_SECRET.to_owned())
    }

    /// The bytes that `side` signs. The dialer's greeting comes first.
    fn signed(&self, side: &[u8], peer_greeting: &[u8]) -> Vec<u8> {
        match self.expected {
            Some(_) => [side, &self.own_greeting, peer_greeting].concat(),
            None => [side, peer_greeting, &self.own_greeting].concat(),
        }
    }
}
