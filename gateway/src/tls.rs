//! The certificates of the listener and the CAs of https:// URLs. Each error names its file.

use std::error::Error;
use std::io;
use std::sync::{Arc, PoisonError, RwLock};

use hyper_rustls::ConfigBuilderExt;
use idem_transport::{ClientAuth, Tls, TlsFiles, crypto_provider, read_roots};
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use tokio_rustls::TlsAcceptor;

use crate::config::{Options, PrincipalSource};

/// A reload affects only new connections.
pub(crate) struct Certificates {
    server: RwLock<(Option<TlsAcceptor>, Checked)>,
    client: RwLock<Arc<ClientConfig>>,
}

impl Certificates {
    pub(crate) fn load(options: &Options) -> Result<Certificates, String> {
        let listener = Checked::read(listener_files(options))?;
        listener.publish("listener");
        Ok(Certificates {
            server: RwLock::new((listener.acceptor(), listener)),
            client: RwLock::new(client(options)?),
        })
    }

    pub(crate) fn reload_server(&self, options: &Options) -> Result<(), String> {
        let listener = Checked::read(listener_files(options))?.valid_now()?;
        listener.publish("listener");
        *self.server.write().unwrap_or_else(PoisonError::into_inner) = (listener.acceptor(), listener);
        Ok(())
    }

    pub(crate) fn reload_client(&self, options: &Options) -> Result<(), String> {
        *self.client.write().unwrap_or_else(PoisonError::into_inner) = client(options)?;
        Ok(())
    }

    /// `None` if the listener has no TLS.
    pub(crate) fn server(&self) -> Option<TlsAcceptor> {
        self.server
            .read()
            .unwrap_or_else(PoisonError::into_inner)
            .0
            .clone()
    }

    pub(crate) fn has_expired(&self) -> bool {
        let (_, listener) = &*self.server.read().unwrap_or_else(PoisonError::into_inner);
        listener.has_expired()
    }

    pub(crate) fn client(&self) -> Arc<ClientConfig> {
        Arc::clone(&self.client.read().unwrap_or_else(PoisonError::into_inner))
    }
}

/// Files that have passed the checks of idemd, whose errors they thus share.
pub(crate) struct Checked {
    /// The reason why other sides reject the certificate now.
    problem: Option<String>,
    tls: Tls,
}

impl Checked {
    pub(crate) fn read(files: TlsFiles) -> Result<Checked, String> {
        let path = files.cert.clone();
        let tls = Tls::load(files, ClientAuth::Off).map_err(|error| error.to_string())?;
        let problem = path.zip(tls.problem());
        Ok(Checked {
            problem: problem.map(|(path, problem)| format!("{}: the certificate {problem}", path.display())),
            tls,
        })
    }

    /// A reload needs this. A start does not, because it has no older certificate to keep.
    pub(crate) fn valid_now(self) -> Result<Checked, String> {
        self.problem.clone().map_or(Ok(self), Err)
    }

    pub(crate) fn has_expired(&self) -> bool {
        self.tls.has_expired()
    }

    /// Offers HTTP/2 and HTTP/1. `None` without a certificate.
    fn acceptor(&self) -> Option<TlsAcceptor> {
        let config = ServerConfig::builder_with_provider(crypto_provider().into())
            .with_safe_default_protocol_versions()
            .expect("ring supports the default versions")
            .with_no_client_auth();
        let mut config = config.with_cert_resolver(self.tls.certificate()?);
        config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec(), b"http/1.0".to_vec()];
        Some(Arc::new(config).into())
    }

    /// Reports the certificate that is now in use. The metric has idemd's name, so one alert covers both programs.
    pub(crate) fn publish(&self, role: &'static str) {
        if let Some(problem) = &self.problem {
            tracing::error!("{problem}");
        }
        if let Some(seconds) = self.tls.expires_at() {
            metrics::gauge!("idem_tls_certificate_expiry_timestamp_seconds", "certificate" => role)
                .set(seconds as f64);
        }
    }
}

/// idemd's sentence for the TLS failure among the causes of `error`. `peer` is "client" or "server".
pub(crate) fn explain(error: &(dyn Error + 'static), peer: &str) -> Option<String> {
    if let Some(error) = error.downcast_ref::<rustls::Error>() {
        return Some(idem_tls_errors::session_error(error, peer).to_string());
    }
    // The `source` of an `io::Error` skips the error that it wraps.
    match error.downcast_ref::<io::Error>() {
        Some(error) => explain(error.get_ref()?, peer),
        None => explain(error.source()?, peer),
    }
}

pub(crate) fn listener_files(options: &Options) -> TlsFiles {
    TlsFiles {
        cert: options.tls_cert_file.clone(),
        key: options.tls_key_file.clone(),
        ca: None,
    }
}

/// Reads the system's CAs only if a URL needs them, because the container image has no CAs.
fn client(options: &Options) -> Result<Arc<ClientConfig>, String> {
    let auth_url = match &options.principal {
        PrincipalSource::AuthUrl(url) => Some(url),
        _ => None,
    };
    let urls = [Some(&options.upstream), auth_url, options.resolve_url.as_ref()];
    let has_https = urls.iter().flatten().any(|url| url.scheme_str() == Some("https"));
    let builder = ClientConfig::builder_with_provider(crypto_provider().into())
        .with_safe_default_protocol_versions()
        .expect("ring supports the default versions");
    let config = match &options.upstream_ca_cert_file {
        None if has_https => builder
            .with_native_roots()
            .map_err(|error| format!("cannot load the system's CAs: {error}; set --upstream-ca-cert-file"))?,
        None => builder.with_root_certificates(RootCertStore::empty()),
        Some(path) => builder.with_root_certificates(read_roots(path).map_err(|error| error.to_string())?),
    };
    Ok(Arc::new(config.with_no_client_auth()))
}
