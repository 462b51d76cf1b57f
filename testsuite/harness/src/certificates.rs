//! Throwaway certificate authorities for TLS tests.

use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use idem_transport::{ClientAuth, Tls, TlsFiles};
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, date_time_ymd,
};

/// The expiry of valid certificates in Unix seconds: the start of the year 2100.
pub const EXPIRES_AT: u64 = 4_102_444_800;

/// A CA. It writes its certificates next to its own.
pub struct Authority {
    /// The CA's certificate.
    pub ca_file: PathBuf,
    issuer: Issuer<'static, KeyPair>,
}

/// The PEM files of a client or a server.
#[derive(Clone, Debug)]
pub struct Identity {
    /// The certificate.
    pub cert: PathBuf,
    /// The private key.
    pub key: PathBuf,
    /// The CA that this side trusts.
    pub ca: PathBuf,
}

impl Authority {
    /// Creates a CA and writes `NAME.crt` in `dir`.
    pub fn new(dir: &Path, name: &str) -> Authority {
        let (mut params, key) = request(name, Vec::new());
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        let certificate = params.self_signed(&key).expect("the parameters are valid");
        Authority {
            ca_file: write(dir.join(format!("{name}.crt")), &certificate.pem()),
            issuer: Issuer::new(params, key),
        }
    }

    /// Writes `NAME.crt` and `NAME.key`, valid for localhost, ::1 and 127.0.0.1 to 127.0.0.9.
    pub fn issue(&self, name: &str) -> Identity {
        self.sign(name, local_hosts(), |_| ())
    }

    /// Like [`Authority::issue`], but the certificate has expired.
    pub fn issue_expired(&self, name: &str) -> Identity {
        self.sign(name, local_hosts(), |params| {
            params.not_after = date_time_ymd(2001, 1, 1)
        })
    }

    /// Like [`Authority::issue`], for other host names or addresses.
    pub fn issue_for(&self, name: &str, hosts: &[&str]) -> Identity {
        self.sign(name, hosts.iter().map(|&host| host.to_owned()).collect(), |_| ())
    }

    /// Like [`Authority::issue`], but the certificate is not valid yet.
    pub fn issue_future(&self, name: &str) -> Identity {
        self.sign(name, local_hosts(), |params| {
            params.not_before = date_time_ymd(2099, 1, 1)
        })
    }

    /// Like [`Authority::issue`], but the certificate becomes valid after the time `wait`, and expires after `end`.
    pub fn issue_timed(&self, name: &str, wait: Duration, end: Duration) -> Identity {
        let now = date_time_ymd(1970, 1, 1) + UNIX_EPOCH.elapsed().expect("the clock is after 1970");
        self.sign(name, local_hosts(), |params| {
            (params.not_before, params.not_after) = (now + wait, now + end)
        })
    }

    /// Like [`Authority::issue`], with a single extended key usage.
    pub fn issue_only(&self, name: &str, usage: ExtendedKeyUsagePurpose) -> Identity {
        self.sign(name, local_hosts(), |params| {
            params.extended_key_usages = vec![usage]
        })
    }

    fn sign(&self, name: &str, hosts: Vec<String>, change: impl FnOnce(&mut CertificateParams)) -> Identity {
        let (mut params, key) = request(name, hosts);
        change(&mut params);
        params.use_authority_key_identifier_extension = true;
        let certificate = params
            .signed_by(&key, &self.issuer)
            .expect("the parameters are valid");
        Identity {
            cert: write(
                self.ca_file.with_file_name(format!("{name}.crt")),
                &certificate.pem(),
            ),
            key: write(
                self.ca_file.with_file_name(format!("{name}.key")),
                &key.serialize_pem(),
            ),
            ca: self.ca_file.clone(),
        }
    }
}

impl Identity {
    /// The flags of `idemd` for the three files.
    pub fn flags(&self) -> Vec<String> {
        [("cert", &self.cert), ("key", &self.key), ("ca-cert", &self.ca)]
            .into_iter()
            .flat_map(|(name, path)| [format!("--tls-{name}-file"), path.display().to_string()])
            .collect()
    }

    /// The paths as the transport's type.
    pub fn files(&self) -> TlsFiles {
        TlsFiles {
            cert: Some(self.cert.clone()),
            key: Some(self.key.clone()),
            ca: Some(self.ca.clone()),
        }
    }

    /// Loads the files.
    pub fn tls(&self) -> Tls {
        Tls::load(self.files(), ClientAuth::Required).expect("the files are valid")
    }
}

fn local_hosts() -> Vec<String> {
    (1..=9)
        .map(|last| format!("127.0.0.{last}"))
        .chain(["localhost", "::1"].map(str::to_owned))
        .collect()
}

fn request(name: &str, hosts: Vec<String>) -> (CertificateParams, KeyPair) {
    let mut params = CertificateParams::new(hosts).expect("the host names are ASCII");
    params.distinguished_name.push(DnType::CommonName, name);
    params.not_after = date_time_ymd(2100, 1, 1);
    (
        params,
        KeyPair::generate().expect("the system has random numbers"),
    )
}

fn write(path: PathBuf, text: &str) -> PathBuf {
    std::fs::write(&path, text).expect("the test directory is writable");
    path
}
