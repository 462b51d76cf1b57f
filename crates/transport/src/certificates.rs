//! Loads and reloads certificates.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use std::{fmt, fs, io};

use idem_protocol::text::decode_pem;
use idem_tls_errors::certificate_problem;
use rustls::client::{Resumption, verify_server_cert_signed_by_trust_anchor};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::{NoServerSessionStorage, ParsedCertificate, ResolvesServerCert, WebPkiClientVerifier};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{CertificateError, ClientConfig, ClientConnection, Error, RootCertStore, ServerConfig};

use crate::provider::crypto_provider;
use crate::session::Session;
use crate::uses::Uses;

/// A bundle of all public CAs has about 200 KiB.
const FILE_BYTES_MAX: u64 = 4 << 20;

/// The paths of the PEM files.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TlsFiles {
    /// This side's certificate, followed by its intermediates. Optional for a client.
    pub cert: Option<PathBuf>,
    /// The unencrypted private key of `cert`.
    pub key: Option<PathBuf>,
    /// The CAs that may sign the other side's certificate. Optional for a server with [`ClientAuth::Off`].
    pub ca: Option<PathBuf>,
}

impl TlsFiles {
    /// The files that are set.
    pub fn paths(&self) -> impl Iterator<Item = PathBuf> {
        [&self.cert, &self.key, &self.ca].into_iter().flatten().cloned()
    }
}

/// Whether a server asks for client certificates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientAuth {
    /// Each client needs a valid certificate.
    Required,
    /// A client may omit its certificate, but an invalid one is rejected.
    Optional,
    /// The server does not ask.
    Off,
}

/// The certificates for incoming and outgoing connections. Clones share them.
#[derive(Clone)]
pub struct Tls(Arc<Shared>);

struct Shared {
    files: TlsFiles,
    auth: ClientAuth,
    loaded: Mutex<Loaded>,
    uses: Mutex<Uses>,
}

struct Loaded {
    server: Option<Arc<ServerConfig>>,
    /// Like `server`, but it always requires a certificate. It needs a CA file.
    peer_server: Option<Arc<ServerConfig>>,
    client: Arc<ClientConfig>,
    expires_at: Option<u64>,
    chain: Vec<CertificateDer<'static>>,
    roots: Arc<RootCertStore>,
}

impl fmt::Debug for Tls {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.files.fmt(out)
    }
}

impl Tls {
    /// Reads the files. A certificate that other sides would reject is accepted; see [`Tls::problem`].
    ///
    /// # Errors
    /// A file is unreadable or invalid, or the key does not match the certificate. The message names the file.
    pub fn load(files: TlsFiles, auth: ClientAuth) -> io::Result<Tls> {
        let loaded = Mutex::new(Loaded::read(&files, auth)?);
        Ok(Tls(Arc::new(Shared {
            files,
            auth,
            loaded,
            uses: Mutex::default(),
        })))
    }

    /// Reads the files again. Only new connections use the result.
    ///
    /// # Errors
    /// As for [`Tls::load`], or the new certificate has a [`Tls::problem`]. All old certificates then stay in use.
    pub fn reload(&self) -> io::Result<()> {
        let loaded = Loaded::read(&self.0.files, self.0.auth)?;
        let uses = self.uses().clone();
        if let Some(path) = &self.0.files.cert
            && let Some(problem) = uses.problem(&loaded.chain, &loaded.roots)
        {
            return Err(file_error(path, format!("the certificate {problem}")));
        }
        *self.loaded() = loaded;
        Ok(())
    }

    /// The end of the validity of this side's certificate, in Unix seconds.
    pub fn expires_at(&self) -> Option<u64> {
        self.loaded().expires_at
    }

    /// Whether the validity of this side's certificate has ended.
    pub fn has_expired(&self) -> bool {
        self.expires_at()
            .is_some_and(|last| UnixTime::now().as_secs() > last)
    }

    /// Changes what [`Tls::problem`] and [`Tls::reload`] require of this side's certificate.
    pub fn set_uses(&self, uses: Uses) {
        *self.uses() = uses;
    }

    /// The reason why other sides reject this side's certificate now, such as "has expired; renew it".
    pub fn problem(&self) -> Option<String> {
        let loaded = self.loaded();
        self.uses().problem(&loaded.chain, &loaded.roots)
    }

    /// This side's certificate and key, for a server with a TLS configuration of its own.
    pub fn certificate(&self) -> Option<Arc<dyn ResolvesServerCert>> {
        Some(Arc::clone(&self.loaded().server.as_ref()?.cert_resolver))
    }

    pub(crate) fn client_session(&self, host: &str) -> io::Result<Box<Session>> {
        let name = ServerName::try_from(host.to_owned())
            .map_err(|_| io::Error::other(format!("`{host}` is not a valid host name for TLS")))?;
        let config = Arc::clone(&self.loaded().client);
        Ok(Session::new(
            ClientConnection::new(config, name)
                .map_err(io::Error::other)?
                .into(),
        ))
    }

    pub(crate) fn server_session(&self, is_peer_port: bool) -> io::Result<Box<Session>> {
        let config = if is_peer_port {
            self.loaded().peer_server.clone()
        } else {
            self.loaded().server.clone()
        };
        let config = config.ok_or_else(|| io::Error::other("a TLS server needs a certificate"))?;
        Ok(Session::new(
            rustls::ServerConnection::new(config)
                .map_err(io::Error::other)?
                .into(),
        ))
    }

    fn uses(&self) -> MutexGuard<'_, Uses> {
        self.0.uses.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn loaded(&self) -> MutexGuard<'_, Loaded> {
        self.0.loaded.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Loaded {
    fn read(files: &TlsFiles, auth: ClientAuth) -> io::Result<Loaded> {
        let provider = Arc::new(crypto_provider());
        let roots = Arc::new(
            files
                .ca
                .as_deref()
                .map_or(Ok(RootCertStore::empty()), read_roots)?,
        );
        let identity = match (&files.cert, &files.key) {
            (Some(cert), Some(key)) => Some(read_identity(cert, key, &provider)?),
            (None, None) => None,
            _ => {
                return Err(io::Error::other(
                    "a certificate file and its key file must be given together",
                ));
            }
        };
        let chain = identity
            .as_ref()
            .map_or_else(Vec::new, |identity| identity.cert.clone());
        let identity = identity.map(|identity| Arc::new(SingleCertAndKey::from(identity)));
        let builder = ClientConfig::builder_with_provider(Arc::clone(&provider))
            .with_safe_default_protocol_versions()
            .map_err(io::Error::other)?
            .with_root_certificates(Arc::clone(&roots));
        let mut client = match identity.clone() {
            Some(identity) => builder.with_client_cert_resolver(identity),
            None => builder.with_no_client_auth(),
        };
        client.resumption = Resumption::disabled();
        let server = |auth| {
            let config = |identity| server_config(identity, Arc::clone(&roots), auth, Arc::clone(&provider));
            identity.clone().map(config).transpose()
        };
        Ok(Loaded {
            server: server(auth)?,
            peer_server: files
                .ca
                .as_ref()
                .map_or(Ok(None), |_| server(ClientAuth::Required))?,
            client: Arc::new(client),
            expires_at: chain.first().and_then(expiry),
            chain,
            roots,
        })
    }
}

fn server_config(
    identity: Arc<SingleCertAndKey>,
    roots: Arc<RootCertStore>,
    auth: ClientAuth,
    provider: Arc<CryptoProvider>,
) -> io::Result<Arc<ServerConfig>> {
    let builder = WebPkiClientVerifier::builder_with_provider(roots, Arc::clone(&provider));
    let verifier = match auth {
        ClientAuth::Required => builder.build(),
        ClientAuth::Optional => builder.allow_unauthenticated().build(),
        ClientAuth::Off => Ok(WebPkiClientVerifier::no_client_auth()),
    };
    let mut config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(io::Error::other)?
        .with_client_cert_verifier(
            verifier.map_err(|_| io::Error::other("verifying clients needs a CA file"))?,
        )
        .with_cert_resolver(identity);
    // A resumed session would skip the check of a client certificate that has expired since.
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(Arc::new(config))
}

/// rustls reveals a certificate's dates only in the error for a time after them. This saves a second X.509 parser.
fn expiry(certificate: &CertificateDer<'_>) -> Option<u64> {
    let parsed = ParsedCertificate::try_from(certificate).ok()?;
    let end_of_time = UnixTime::since_unix_epoch(Duration::MAX);
    match verify_server_cert_signed_by_trust_anchor(&parsed, &RootCertStore::empty(), &[], end_of_time, &[]) {
        Err(Error::InvalidCertificate(CertificateError::ExpiredContext { not_after, .. })) => {
            Some(not_after.as_secs())
        }
        _ => None,
    }
}

fn read_identity(cert: &Path, key: &Path, provider: &CryptoProvider) -> io::Result<CertifiedKey> {
    let chain = read_certificates(cert)?;
    // The parser's own error can quote a line of the key.
    let secret = PrivateKeyDer::from_pem_slice(&decode_pem(&read_file(key)?))
        .map_err(|_| file_error(key, "the file has no unencrypted private key in PEM format"))?;
    CertifiedKey::from_der(chain, secret, provider).map_err(|error| match error {
        Error::InconsistentKeys(_) => file_error(
            key,
            format!("the key does not match the certificate {}", cert.display()),
        ),
        Error::InvalidCertificate(error) => {
            file_error(cert, format!("the certificate {}", certificate_problem(&error)))
        }
        _ => file_error(
            key,
            "the key is not RSA with 2048 to 4096 bits, P-256, P-384 or Ed25519",
        ),
    })
}

/// Reads a file of CAs.
///
/// # Errors
/// The file is unreadable or invalid. The message names the file.
pub fn read_roots(path: &Path) -> io::Result<RootCertStore> {
    let mut roots = RootCertStore::empty();
    for certificate in read_certificates(path)? {
        roots
            .add(certificate)
            .map_err(|_| file_error(path, "a CA certificate is malformed"))?;
    }
    Ok(roots)
}

fn read_certificates(path: &Path) -> io::Result<Vec<CertificateDer<'static>>> {
    match CertificateDer::pem_slice_iter(&decode_pem(&read_file(path)?)).collect::<Result<Vec<_>, _>>() {
        Ok(all) if all.is_empty() => Err(file_error(path, "the file has no certificate in PEM format")),
        Ok(all) => Ok(all),
        Err(_) => Err(file_error(path, "a PEM section is truncated or malformed")),
    }
}

pub(crate) fn read_file(path: &Path) -> io::Result<Vec<u8>> {
    let metadata = fs::metadata(path).map_err(|error| file_error(path, error))?;
    // Reading a pipe or a device might never finish.
    if !metadata.is_file() || metadata.len() > FILE_BYTES_MAX {
        return Err(file_error(
            path,
            format!("not a regular file of at most {FILE_BYTES_MAX} bytes"),
        ));
    }
    fs::read(path).map_err(|error| file_error(path, error))
}

pub(crate) fn file_error(path: &Path, problem: impl fmt::Display) -> io::Error {
    io::Error::other(format!("{}: {problem}", path.display()))
}
