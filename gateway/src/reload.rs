//! SIGHUP: reads the certificates and the store's login again. A part with a bad file keeps its old settings.

use std::sync::Arc;

use tokio::signal::unix::Signal;

use crate::config::{self, Invocation, Options};
use crate::store::ReloadableStore;
use crate::tls::Certificates;

pub(crate) async fn on_each(
    mut hangup: Signal,
    certificates: Arc<Certificates>,
    store: ReloadableStore,
    options: Arc<Options>,
) {
    let failed = metrics::gauge!("idem_gateway_reload_failed");
    while hangup.recv().await.is_some() {
        let results = [
            ("the listener's certificate", certificates.reload_server(&options)),
            ("the CAs of https:// URLs", certificates.reload_client(&options)),
            (
                "the store's login and certificates",
                reload_store(&store, &options).await,
            ),
        ];
        failed.set(u8::from(results.iter().any(|(_, result)| result.is_err())));
        for (part, result) in results {
            if let Err(reason) = result {
                tracing::error!("cannot reload {part}, so the old settings stay in use: {reason}");
            }
        }
        tracing::info!("the reload has finished");
    }
}

/// The configuration file may have passwords in its URLs.
async fn reload_store(store: &ReloadableStore, options: &Options) -> Result<(), String> {
    match config::parse(std::env::args_os().collect()) {
        Ok(Invocation::Run(reread)) => store.reload(options, &reread.store).await,
        Ok(Invocation::Print(_)) => unreachable!("the flags have not changed"),
        Err(error) => Err(error.to_string().lines().next().unwrap_or_default().to_owned()),
    }
}
