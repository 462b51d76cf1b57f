//! The flags for a connection to a server. They follow redis-cli, but no flag takes the password: `ps` would show it.

use std::env::{self, VarError};
use std::fs::File;
use std::io::{BufRead, BufReader, Read};
use std::path::{Path, PathBuf};

use idem_transport::{ClientAuth, Dialer, Login, Tls, TlsFiles};

use crate::exit::{Error, Result};

const PASSWORD_VARIABLE: &str = "REDISCLI_AUTH";
const PASSWORD_BYTES_MAX: u64 = 4096;

#[derive(Debug, clap::Args)]
pub(crate) struct ConnectArgs {
    /// Log in as this user, who needs +idemrepl.
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    /// Read the password from the first line of this file. The default is the variable REDISCLI_AUTH.
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
    /// Connect with TLS. The server's certificate must name the host.
    #[arg(long, requires = "cacert")]
    tls: bool,
    /// The CA that signed the server's certificate.
    #[arg(long, value_name = "FILE", requires = "tls")]
    cacert: Option<PathBuf>,
    /// The client certificate.
    #[arg(long, value_name = "FILE", requires_all = ["tls", "key"])]
    cert: Option<PathBuf>,
    /// The private key of --cert.
    #[arg(long, value_name = "FILE", requires = "cert")]
    key: Option<PathBuf>,
}

impl ConnectArgs {
    /// Reads the password and the certificates.
    pub(crate) fn dialer(&self) -> Result<Dialer> {
        let password = match (&self.password_file, env::var(PASSWORD_VARIABLE)) {
            (Some(path), _) => {
                read_password(path).map_err(|error| Error::usage(format!("{}: {error}", path.display())))?
            }
            (None, Err(VarError::NotUnicode(_))) => {
                return Err(Error::usage(format!("{PASSWORD_VARIABLE} is not UTF-8")));
            }
            (None, password) => password.unwrap_or_default(),
        };
        if self.user.is_some() && password.is_empty() {
            return Err(Error::usage(format!(
                "--user needs a password; set {PASSWORD_VARIABLE} or pass --password-file"
            )));
        }
        let files = TlsFiles {
            cert: self.cert.clone(),
            key: self.key.clone(),
            ca: self.cacert.clone(),
        };
        let tls = self.tls.then(|| Tls::load(files, ClientAuth::Off)).transpose();
        let user = self.user.clone().unwrap_or_default();
        Ok(Dialer::new(
            tls.map_err(|error| Error::usage(error.to_string()))?,
            Login { user, password },
        ))
    }
}

fn read_password(path: &Path) -> std::io::Result<String> {
    let line = BufReader::new(File::open(path)?.take(PASSWORD_BYTES_MAX))
        .lines()
        .next()
        .transpose()?;
    line.filter(|line| !line.is_empty())
        .ok_or_else(|| std::io::Error::other("the first line has no password"))
}
