//! The cryptography behind TLS, for all programs.

use rustls::crypto::CryptoProvider;
use rustls::crypto::ring::kx_group::{SECP256R1, SECP384R1, X25519};

/// Returns the provider that uses `ring`. `docs/decisions/0002-dependencies.md` says why the programs keep it.
#[expect(deprecated, reason = "ring has no post-quantum key exchange")]
pub fn crypto_provider() -> CryptoProvider {
    CryptoProvider {
        // A client's first group is the one that both sides compute. rustls puts P-384 first, which is by far the slowest in ring,
        // and all handshakes of a server share one thread.
        kx_groups: vec![X25519, SECP256R1, SECP384R1],
        ..rustls::crypto::ring::default_provider()
    }
}
