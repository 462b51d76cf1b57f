//! A demo payment service with idempotent routes.
//!
//! ```text
//! cargo run -p idem-http --example payments -- --store 127.0.0.1:6379 --listen 127.0.0.1:8080
//!
//! curl -i -X POST http://127.0.0.1:8080/payments -H 'Authorization: Bearer acme:ada' \
//!      -H 'Idempotency-Key: 8e03978e' -H 'Content-Type: application/json' -d '{"amount":5}'     # twice
//! curl http://127.0.0.1:8080/runs
//! ```
//!
//! With `--ledger FILE`, `POST /payments` charges a simulated provider, and the service resolves abandoned payments.
//!
//! SIGTERM and SIGINT (Ctrl-C) start a graceful shutdown. The service finishes open requests, and then waits for
//! attempts in flight and unconfirmed operations. Each step may take the hold plus 20 seconds.
//!
//! The demo login trusts any token. Copy only its position: outside the layer, so that it also runs on replays.

mod provider;
mod routes;

use std::error::Error;
use std::future::IntoFuture;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use axum::http::HeaderValue;
use clap::{Parser, ValueEnum};
use idem_client::RedisStore;
use idem_http::{IdempotencyLayer, Profile};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::timeout;

use crate::provider::{Hang, Provider};

/// Extra time at shutdown for storing and sending responses. The ABORT for a lost BEGIN is repeated for 10 s.
const SHUTDOWN_GRACE: Duration = Duration::from_secs(20);

/// A payment service whose requests run once.
#[derive(Parser)]
struct Flags {
    /// The address of idemd, as HOST:PORT or a redis:// URL. It may be down at startup.
    #[arg(long, value_name = "ADDRESS", default_value = "127.0.0.1:6379")]
    store: String,
    /// Use a cluster instead of --store: the comma-separated addresses of its nodes.
    #[arg(
        long,
        value_name = "ADDRESSES",
        value_delimiter = ',',
        conflicts_with = "store"
    )]
    cluster_nodes: Vec<String>,
    /// The cluster-name of those nodes.
    #[arg(long, value_name = "NAME", default_value = "idem")]
    cluster_name: String,
    /// The address to listen on; port 0 picks a free port.
    #[arg(long, value_name = "ADDRESS", default_value = "127.0.0.1:8080")]
    listen: SocketAddr,
    /// The status for a key that is reused with a different request: 409 (standard) or 422 (ietf).
    #[arg(long, value_enum, default_value = "standard")]
    profile: ProfileName,
    /// Maximum request body size, 1 byte to 1 MiB.
    #[arg(long, value_name = "BYTES", default_value_t = 64 * 1024)]
    max_request: usize,
    /// Maximum response body size, 1 byte to 1 MiB.
    #[arg(long, value_name = "BYTES", default_value_t = 64 * 1024)]
    max_response: usize,
    /// How long responses are stored, 1 ms to 7 days.
    #[arg(long, value_name = "MS", default_value_t = 24 * 60 * 60 * 1000)]
    retention_ms: u64,
    /// Maximum number of attempts in flight.
    #[arg(long, value_name = "N", default_value_t = 1024)]
    max_in_flight: usize,
    /// Separates this deployment's keys from those of other deployments.
    #[arg(long, value_name = "NAME", default_value = "payments-example")]
    namespace: String,
    /// The time limit for a handler, after which its request is abandoned: 1 ms to the retention [default: 120 s].
    #[arg(long, value_name = "MS")]
    hold_ms: Option<u64>,
    /// How long a request waits for idemd before it gets 503 [default: 15 s].
    #[arg(long, value_name = "MS")]
    retry_for_ms: Option<u64>,
    /// The file in which the simulated provider records charges. Give all workers the same file. Without it, abandoned
    /// payments get 409.
    #[arg(long, value_name = "FILE")]
    ledger: Option<PathBuf>,
    /// Make POST /payments hang at this point, so that you can kill the worker there.
    #[arg(long, value_enum, value_name = "POINT", requires = "ledger")]
    hang: Option<Hang>,
}

#[derive(Clone, Copy, ValueEnum)]
enum ProfileName {
    Standard,
    Ietf,
}

#[tokio::main]
async fn main() -> ExitCode {
    match serve(Flags::parse()).await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("payments: {error}");
            ExitCode::FAILURE
        }
    }
}

fn open_store(flags: &Flags) -> Result<RedisStore, String> {
    let url = |address: &String| {
        if address.contains("://") {
            address.clone()
        } else {
            format!("redis://{address}")
        }
    };
    if flags.cluster_nodes.is_empty() {
        RedisStore::open(url(&flags.store)).map_err(|error| format!("--store: {error}"))
    } else {
        RedisStore::open_cluster(&flags.cluster_name, flags.cluster_nodes.iter().map(url))
            .map_err(|error| format!("--cluster-nodes: {error}"))
    }
}

/// Neither the store nor the layer connects yet.
fn layer(flags: &Flags, provider: Option<Provider>) -> Result<IdempotencyLayer<RedisStore>, Box<dyn Error>> {
    let store = open_store(flags)?;
    let mut builder = IdempotencyLayer::builder(store, &flags.namespace, routes::principal, routes::tenant)
        .profile(match flags.profile {
            ProfileName::Standard => Profile::Standard,
            ProfileName::Ietf => Profile::Ietf,
        })
        .max_request_bytes(flags.max_request)
        .max_response_bytes(flags.max_response)
        .retention(Duration::from_millis(flags.retention_ms))
        .max_in_flight(flags.max_in_flight)
        .challenge(HeaderValue::from_static("Bearer"));
    if let Some(hold_ms) = flags.hold_ms {
        builder = builder.hold(Duration::from_millis(hold_ms));
    }
    if let Some(retry_for_ms) = flags.retry_for_ms {
        builder = builder.retry_for(Duration::from_millis(retry_for_ms));
    }
    if let Some(provider) = provider {
        builder = builder.resolve_abandoned(move |abandoned| routes::resolve(provider.clone(), abandoned));
    }
    Ok(builder.build()?)
}

async fn serve(flags: Flags) -> Result<(), Box<dyn Error>> {
    let hold = Duration::from_millis(flags.hold_ms.unwrap_or(120_000));
    let provider = flags
        .ledger
        .as_ref()
        .map(|ledger| Provider::open(ledger, flags.hang));
    let provider = provider
        .transpose()
        .map_err(|error| format!("--ledger: {error}"))?;
    let once = layer(&flags, provider.clone())?;
    let service = routes::router(once.clone(), provider);

    let listener = tokio::net::TcpListener::bind(flags.listen).await?;
    // Install the signal handlers first: a supervisor may send a signal as soon as it reads the address.
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    println!("listening on http://{}", listener.local_addr()?);
    let (stop, stopping) = tokio::sync::oneshot::channel::<()>();
    let server = axum::serve(listener, service).with_graceful_shutdown(async {
        let _ = stopping.await;
    });
    let mut server = std::pin::pin!(server.into_future());
    tokio::select! {
        result = &mut server => return Ok(result?),
        _ = terminate.recv() => {}
        _ = interrupt.recv() => {}
    }
    let _ = stop.send(());
    // A stalled client must not block the shutdown.
    let served = timeout(hold.saturating_add(SHUTDOWN_GRACE), server).await;
    // axum does not wait for attempts whose clients disconnected, or for commands that the layer still repeats.
    let idle = timeout(hold.saturating_add(SHUTDOWN_GRACE), once.idle()).await;
    match (served, idle) {
        (Ok(result), Ok(())) => Ok(result?),
        (Err(_), Ok(())) => {
            Err("all attempts finished, but some connections were still open at shutdown".into())
        }
        (_, Err(_)) => Err("some results are not stored yet; their keys may stay pending".into()),
    }
}
