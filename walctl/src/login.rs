//! The login of the commands that connect to a server.

use idem_cli::ConnectArgs;
use idem_transport::{ClientAuth, Dialer, Login, Tls, TlsFiles};

use crate::exit::{Error, Result};

/// Reads the password and the certificates.
pub(crate) fn dialer(args: &ConnectArgs) -> Result<Dialer> {
    let (user, password) = (
        args.user.clone().unwrap_or_default(),
        args.password().map_err(Error::usage)?,
    );
    let files = TlsFiles {
        cert: args.cert.clone(),
        key: args.key.clone(),
        ca: args.cacert.clone(),
    };
    let tls = args.tls.then(|| Tls::load(files, ClientAuth::Off)).transpose();
    Ok(Dialer::new(
        tls.map_err(|error| Error::usage(error.to_string()))?,
        Login { user, password },
    ))
}
