//! Checks this side's certificate as the other sides will.

use std::sync::Arc;

use idem_tls_errors::certificate_problem;
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{CertificateError as E, Error, RootCertStore};

use crate::provider::crypto_provider;

/// The uses that this side's certificate must allow. The default requires only valid dates.
#[derive(Clone, Debug, Default)]
pub struct Uses {
    /// This side accepts TLS connections.
    pub is_server: bool,
    /// This side dials nodes that verify client certificates.
    pub is_client: bool,
    /// Nodes with the same CA file dial this side by this name or IP address.
    pub host: Option<String>,
}

impl Uses {
    /// The reason why another side would reject `chain` now. The text continues "the certificate".
    pub(crate) fn problem(&self, chain: &[CertificateDer<'_>], roots: &Arc<RootCertStore>) -> Option<String> {
        let (own, issuers) = chain.split_first()?;
        let parsed = ParsedCertificate::try_from(own).ok()?;
        let (provider, now) = (Arc::new(crypto_provider()), UnixTime::now());
        let algorithms = provider.signature_verification_algorithms.all;
        let as_server = verify_server_cert_signed_by_trust_anchor(&parsed, roots, issuers, now, algorithms)
            .and_then(|()| match self.host.as_deref().map(ServerName::try_from) {
                Some(Ok(name)) => verify_server_name(&parsed, &name),
                _ => Ok(()),
            });
        self.explain(as_server.err(), self.is_server.then_some("serverAuth"))
            .or_else(|| {
                let verifier = WebPkiClientVerifier::builder_with_provider(Arc::clone(roots), provider);
                let as_client = verifier.build().ok()?.verify_client_cert(own, issuers, now);
                self.explain(as_client.err(), self.is_client.then_some("clientAuth"))
            })
    }

    /// rustls checks the dates and the usage before the issuer, so an unknown issuer hides neither.
    fn explain(&self, error: Option<Error>, needed_usage: Option<&str>) -> Option<String> {
        let Error::InvalidCertificate(error) = error? else {
            return None;
        };
        match error {
            E::InvalidPurpose | E::InvalidPurposeContext { .. } => {
                needed_usage.map(|usage| format!("does not allow {usage}; add that to its extendedKeyUsage"))
            }
            E::ExpiredContext { .. } | E::NotValidYetContext { .. } => Some(certificate_problem(&error)),
            // Ordinary clients may trust a CA that this side does not know.
            _ => self.host.is_some().then(|| certificate_problem(&error)),
        }
    }
}
