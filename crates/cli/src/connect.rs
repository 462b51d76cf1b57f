//! The flags for a connection to a server. They follow redis-cli, but no flag takes the password: `ps` would show it.

use std::env::{self, VarError};
use std::path::PathBuf;

use idem_options::file::read_password;

/// The variable that holds the password.
pub const PASSWORD_VARIABLE: &str = "REDISCLI_AUTH";

/// The login and the TLS files.
#[derive(Clone, Debug, Default, clap::Args)]
#[command(about = None, long_about = None)]
pub struct ConnectArgs {
    /// Log in as this user.
    #[arg(long, value_name = "NAME")]
    pub user: Option<String>,
    /// Read the password from the first line of this file. The default is the variable REDISCLI_AUTH.
    #[arg(long, value_name = "FILE")]
    pub password_file: Option<PathBuf>,
    /// Connect with TLS. The server's certificate must name the host.
    #[arg(long, requires = "cacert")]
    pub tls: bool,
    /// The CA that signed the server's certificate.
    #[arg(long, value_name = "FILE", requires = "tls")]
    pub cacert: Option<PathBuf>,
    /// The client certificate.
    #[arg(long, value_name = "FILE", requires_all = ["tls", "key"])]
    pub cert: Option<PathBuf>,
    /// The private key of --cert.
    #[arg(long, value_name = "FILE", requires = "cert")]
    pub key: Option<PathBuf>,
}

impl ConnectArgs {
    /// Reads the password. It is empty if neither the file nor the variable is given.
    ///
    /// # Errors
    /// The file or the variable is unreadable, or `--user` lacks a password.
    pub fn password(&self) -> Result<String, String> {
        let password = match (&self.password_file, env::var(PASSWORD_VARIABLE)) {
            (Some(path), _) => read_password(path)?,
            (None, Err(VarError::NotUnicode(_))) => return Err(format!("{PASSWORD_VARIABLE} is not UTF-8")),
            (None, password) => password.unwrap_or_default(),
        };
        if self.user.is_some() && password.is_empty() {
            return Err(format!(
                "--user needs a password; set {PASSWORD_VARIABLE} or pass --password-file"
            ));
        }
        Ok(password)
    }
}
