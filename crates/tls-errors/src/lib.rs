//! Turns TLS failures into sentences for operators. All programs and the Rust client use them.

#![forbid(unsafe_code)]

use std::io;

use rustls::{AlertDescription, CertificateError, Error, InvalidMessage};

/// The error reply of a TLS port to a client without TLS. Each program adds the name of its own setting.
pub const TLS_REQUIRED: &str = "NOTLS this port requires TLS";

/// Whether `bytes` begin with a TLS alert or handshake record. No RESP message does.
pub fn looks_like_tls(bytes: &[u8]) -> bool {
    matches!(bytes, [0x15 | 0x16, 3, ..])
}

/// Whether the other side sent something other than a TLS record.
pub fn is_plaintext(error: &Error) -> bool {
    matches!(error, Error::InvalidMessage(InvalidMessage::InvalidContentType))
}

/// The sentence for a client's I/O error, if tokio-rustls has made it from a TLS failure.
pub fn client_error(error: &io::Error) -> Option<String> {
    Some(session_error(error.get_ref()?.downcast_ref()?, "server").to_string())
}

/// `peer` is "client" or "server".
pub fn session_error(error: &Error, peer: &str) -> io::Error {
    let text = match error {
        _ if is_plaintext(error) => {
            format!("the {peer} does not use TLS on this port; check the port and the TLS settings")
        }
        Error::NoCertificatesPresented => {
            format!("the {peer} sent no certificate, but one is required; give it a certificate and its key")
        }
        Error::InvalidCertificate(error) => {
            format!("the {peer}'s certificate {}", certificate_problem(error))
        }
        Error::AlertReceived(alert) => format!("the {peer} {}", alert_meaning(*alert)),
        Error::PeerIncompatible(detail) => {
            format!("the {peer} offers no supported TLS version or cipher ({detail:?})")
        }
        _ => format!("the TLS session with the {peer} failed: {error}"),
    };
    io::Error::new(io::ErrorKind::InvalidData, text)
}

/// The end of a sentence whose subject is the certificate.
pub fn certificate_problem(error: &CertificateError) -> String {
    use CertificateError as E;
    match error {
        E::Expired | E::ExpiredContext { .. } => "has expired; renew it",
        E::NotValidYet | E::NotValidYetContext { .. } => "is not valid yet; check the clocks",
        E::UnknownIssuer | E::BadSignature => "is not signed by a trusted CA; check the CA file",
        E::NotValidForNameContext { expected, .. } => {
            return format!(
                "is not valid for {}; add that name to its subjectAltName",
                expected.to_str()
            );
        }
        E::InvalidPurpose | E::InvalidPurposeContext { .. } => {
            "does not allow this use; check its extendedKeyUsage"
        }
        // rustls has no variants for these two common results of openssl's defaults.
        _ if error.to_string().contains("UnsupportedCertVersion") => {
            "is not X.509 version 3; issue it with an extension such as subjectAltName"
        }
        _ if error.to_string().contains("CaUsedAsEndEntity") => {
            "is a CA certificate; issue one with CA:FALSE"
        }
        _ => return format!("is invalid ({error})"),
    }
    .to_owned()
}

fn alert_meaning(alert: AlertDescription) -> String {
    use AlertDescription as A;
    match alert {
        A::CertificateRequired => "requires a client certificate; set a certificate and its key".to_owned(),
        A::CertificateExpired => {
            "rejected our certificate, which has expired or is not valid yet; renew it, or check the clocks"
                .to_owned()
        }
        A::UnknownCA => {
            "rejected our certificate, which is not signed by a CA that it trusts; check its CA file"
                .to_owned()
        }
        A::BadCertificate | A::CertificateUnknown | A::UnsupportedCertificate | A::DecryptError => {
            format!("rejected our certificate ({alert:?}); check its names and its CA")
        }
        _ => format!("ended the TLS session ({alert:?})"),
    }
}
