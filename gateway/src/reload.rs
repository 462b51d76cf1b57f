//! Reloads the certificates and the store's login when their files change, and at once on SIGHUP. A part with a bad file
//! keeps its old settings.

use std::sync::Arc;

use idem_options::watch::{Contents, FAILED_METRIC, POLL_INTERVAL, Watch};
use tokio::signal::unix::Signal;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use crate::config::{self, Invocation, Options};
use crate::store::{self, ReloadableStore};
use crate::tls::{Certificates, listener_files};

#[derive(Clone, Copy)]
enum Part {
    Listener,
    Urls,
    Store,
}

pub(crate) struct Watches(Vec<(Part, Watch)>);

impl Watches {
    /// Must precede the first load of the files.
    pub(crate) fn new(options: &Options) -> Watches {
        let login = [&options.store_password_file, &options.config];
        let store_files = store::files(options);
        let store_paths = store_files.paths().chain(login.into_iter().flatten().cloned());
        let mut watches = vec![
            (
                Part::Urls,
                Watch::new("the CAs of https:// URLs", options.upstream_ca_cert_file.clone()),
            ),
            (
                Part::Store,
                Watch::new("the login and certificates for idemd", store_paths),
            ),
        ];
        if options.tls_cert_file.is_some() {
            let watch = Watch::new("the listener's certificate", listener_files(options).paths());
            watches.insert(0, (Part::Listener, watch));
        }
        Watches(watches)
    }

    pub(crate) async fn run(
        mut self,
        mut hangup: Signal,
        certificates: Arc<Certificates>,
        store: ReloadableStore,
        options: Arc<Options>,
    ) {
        let failed = metrics::gauge!(FAILED_METRIC);
        loop {
            let is_hangup = timeout(POLL_INTERVAL, hangup.recv()).await.is_ok();
            for (part, watch) in &mut self.0 {
                let paths = watch.paths().to_vec();
                let Ok(contents) = spawn_blocking(move || Contents::read(&paths)).await else {
                    return;
                };
                let Some(checked) = watch.poll_or_force(contents, is_hangup) else {
                    continue;
                };
                let result = match (checked, *part) {
                    (Err(reason), _) => Err(reason),
                    (Ok(()), Part::Listener) => certificates.reload_server(&options),
                    (Ok(()), Part::Urls) => certificates.reload_client(&options),
                    (Ok(()), Part::Store) => reload_store(&store, &options).await,
                };
                match watch.finish(result) {
                    Some(Ok(line)) => tracing::info!("{line}"),
                    Some(Err(line)) => tracing::error!("{line}"),
                    None => {}
                }
            }
            failed.set(u8::from(self.0.iter().any(|(_, watch)| watch.has_failed())));
            if is_hangup {
                tracing::info!("the reload has finished");
            }
        }
    }
}

/// The configuration file may have passwords in its URLs.
async fn reload_store(store: &ReloadableStore, options: &Options) -> Result<(), String> {
    match config::parse(std::env::args_os().collect()) {
        Ok(Invocation::Run(reread)) => store.reload(options, &reread.store).await,
        Ok(Invocation::Print(_)) => unreachable!("the flags have not changed"),
        Err(invalid) => Err(invalid
            .error()
            .to_string()
            .lines()
            .next()
            .unwrap_or_default()
            .to_owned()),
    }
}
