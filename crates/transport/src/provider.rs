//! The cryptography behind TLS, for all programs.

use rustls::crypto::CryptoProvider;

/// Returns the provider that uses `ring`. `docs/decisions/0002-dependencies.md` says why the programs keep it.
#[expect(deprecated, reason = "ring has no post-quantum key exchange")]
pub fn crypto_provider() -> CryptoProvider {
    rustls::crypto::ring::default_provider()
}
