//! The login of `walctl fetch`, whose links are those of a replica.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use idem_cli::ConnectArgs;
use idem_options::watch::{Contents, POLL_INTERVAL, Watch};
use idem_transport::{ClientAuth, Dialer, Login, Tls, TlsFiles};

use crate::terminal::exit::{Error, Result};
use crate::terminal::output::note;

fn read_login(args: &ConnectArgs) -> Result<Login, String> {
    Ok(Login {
        user: args.user.clone().unwrap_or_default(),
        password: args.password()?,
    })
}

fn load_tls(args: &ConnectArgs) -> Result<Option<Tls>> {
    let files = TlsFiles {
        cert: args.cert.clone(),
        key: args.key.clone(),
        ca: args.cacert.clone(),
    };
    let tls = args.tls.then(|| Tls::load(files, ClientAuth::Off)).transpose();
    tls.map_err(|error| Error::failed(error.to_string()))
}

/// The login of a command that outlives its password and its certificate. New links use the present files.
#[derive(Clone)]
pub(crate) struct WatchedLogin {
    pub(crate) dialer: Dialer,
    pub(crate) tls: Option<Tls>,
    has_failed: Arc<AtomicBool>,
}

impl WatchedLogin {
    /// Reads the files, and starts a thread that reads them again when they change.
    pub(crate) fn begin(args: &ConnectArgs) -> Result<WatchedLogin> {
        let tls_files = [&args.cert, &args.key, &args.cacert].into_iter().flatten();
        let mut certificates = Watch::new("the certificates", tls_files.cloned());
        let mut password = Watch::new("the password", args.password_file.clone());
        let tls = load_tls(args)?;
        let login = WatchedLogin {
            dialer: Dialer::new(tls.clone(), read_login(args).map_err(Error::failed)?),
            tls,
            has_failed: Arc::default(),
        };
        let args = args.clone();
        let shared = login.clone();
        std::thread::spawn(move || {
            loop {
                std::thread::sleep(POLL_INTERVAL);
                poll(&mut certificates, || {
                    let reloaded = shared.tls.as_ref().map_or(Ok(()), Tls::reload);
                    reloaded.map_err(|error| error.to_string())
                });
                poll(&mut password, || {
                    read_login(&args).map(|new| shared.dialer.set_login(new))
                });
                let has_failed = certificates.has_failed() || password.has_failed();
                shared.has_failed.store(has_failed, Ordering::Relaxed);
            }
        });
        Ok(login)
    }

    /// Whether a replaced file cannot be loaded.
    pub(crate) fn has_failed(&self) -> bool {
        self.has_failed.load(Ordering::Relaxed)
    }
}

fn poll(watch: &mut Watch, load: impl FnOnce() -> Result<(), String>) {
    if let Some(checked) = watch.poll(Contents::read(watch.paths()))
        && let Some(Ok(line) | Err(line)) = watch.finish(checked.and_then(|()| load()))
    {
        note!("{line}");
    }
}
