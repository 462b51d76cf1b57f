//! Byte streams with optional TLS, for clients and for links between nodes.
//!
//! [`Tls`] holds the certificates. [`Stream`] serves a thread, and [`AsyncStream`] serves a tokio task. Each converts into the
//! other in the middle of a TLS session, because `IDEMREPL` moves a connection to another thread. [`Dialer`] opens
//! such a link from the other side. On a peer port, a [`Handshake`] proves the cluster's secret instead.
//!
//! # Invariants
//!
//! * A write counts bytes only when the kernel has their ciphertext. Callers never flush, and their own buffers show what
//!   is unsent. In return, **the write after a blocked write must begin with the same bytes**.
//! * A stream without TLS makes the same system calls as its socket.
//! * The end of the input reads as 0 bytes, with or without `close_notify`. RESP and link frames detect truncation.
//! * An error's text suits a log line, and never contains key material.
//!
//! # Deliberately absent
//!
//! Session resumption, revocation lists, the system's trust store, and versions before TLS 1.2.

#![forbid(unsafe_code)]

mod async_stream;
mod certificates;
mod connect;
mod dial;
mod handshake_thread;
mod names;
mod peer;
mod provider;
mod session;
mod stream;
mod uses;

pub use async_stream::AsyncStream;
pub use certificates::{ClientAuth, Tls, TlsFiles, read_roots};
pub use dial::{Dialer, Login};
pub use idem_protocol::{Address, NodeAddress};
pub use idem_tls_errors::looks_like_tls;
pub use peer::{Handshake, PEER_MAGIC, PeerAuth, Secrets};
pub use provider::crypto_provider;
pub use stream::Stream;
pub use uses::Uses;
