//! The start and the shutdown of the process.

use std::io;
use std::net::SocketAddr;
use std::num::NonZeroUsize;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use sd_notify::NotifyState;
use tokio::net::{TcpListener, TcpSocket};
use tokio::runtime::Builder;
use tokio::signal::unix::{SignalKind, signal};
use tokio::task::{LocalSet, spawn_local};
use tokio::time::timeout;

use crate::config::Options;
use crate::failure::Failure;
use crate::gateway::Gateway;
use crate::listener::Listener;
use crate::platform::{open_file_limit, raise_open_file_limit};
use crate::recorder::Recorder;
use crate::reload::Watches;
use crate::status::{self, Status};
use crate::store::{self, ReloadableStore};
use crate::tls::Certificates;
use crate::{limits, logging};

const BACKLOG: u32 = 4096;

pub(crate) fn run(mut options: Options) -> Result<(), Failure> {
    logging::install();
    // The usual soft limit is 1024, which is too low for the default options.
    if let Err(error) = raise_open_file_limit() {
        tracing::warn!("cannot raise the limit of open files: {error}");
    }
    limits::fit(&mut options, open_file_limit());
    let options = Arc::new(options);
    let threads = options.threads.or(std::thread::available_parallelism().ok());
    let runtime = match threads.map_or(1, NonZeroUsize::get) {
        1 => Builder::new_current_thread().enable_all().build(),
        threads => Builder::new_multi_thread()
            .worker_threads(threads)
            .enable_all()
            .build(),
    };
    let runtime = runtime.map_err(failed("start the async runtime"))?;
    let result = LocalSet::new().block_on(&runtime, serve(&options));
    // A name lookup may hang in a thread.
    runtime.shutdown_background();
    result
}

async fn serve(options: &Arc<Options>) -> Result<(), Failure> {
    let handle = |kind| signal(kind).map_err(failed("handle signals"));
    // Until this line, SIGHUP ends the process.
    let hangup = handle(SignalKind::hangup())?;
    let recorder = Recorder::default();
    if options.metrics_port.is_some() {
        metrics::set_global_recorder(recorder.clone()).expect("the process has one recorder");
    }
    let watches = Watches::new(options);
    let store = ReloadableStore::open(options)?;
    let certificates = Arc::new(Certificates::load(options).map_err(Failure::Usage)?);
    let gateway = Arc::new(Gateway::new(store.clone(), &certificates, options)?);
    let listener = Arc::new(Listener::new(
        Arc::clone(&gateway),
        Arc::clone(&certificates),
        options,
    ));
    let status = Status {
        metrics: recorder,
        is_ready: Rc::default(),
        certificates: Arc::clone(&certificates),
        store: store.clone(),
    };
    tokio::spawn(watches.run(hangup, certificates, store.clone(), Arc::clone(options)));
    let (mut terminate, mut interrupt) = (handle(SignalKind::terminate())?, handle(SignalKind::interrupt())?);

    let (socket, address) = bind(options.listen)?;
    let mut ready = format!("ready addr={address}");
    if let Some(port) = options.metrics_port {
        let (socket, address) = bind(SocketAddr::new(options.listen.ip(), port))?;
        ready += &format!(" metrics={address}");
        spawn_local(idem_http_server::serve(socket, status::SETTINGS, status.clone()));
    }
    idem_stderr::print_ready_line(format!("{ready} upstream={}", options.upstream));
    // A missing systemd does not stop the gateway.
    let _ = sd_notify::notify(&[NotifyState::Ready]);

    let probe = async {
        store::wait_until_usable(&store, options).await;
        tracing::info!("idemd accepts commands");
        status.is_ready.set(true);
        store::watch(&store, options).await
    };
    tokio::select! {
        never = listener.serve(socket) => match never {},
        _ = probe => {}
        _ = terminate.recv() => {}
        _ = interrupt.recv() => {}
    }
    status.is_ready.set(false);
    let _ = sd_notify::notify(&[NotifyState::Stopping]);
    tracing::info!("stopping: finishing the running requests");
    stop(&listener, &gateway, options.shutdown_timeout).await
}

async fn stop(listener: &Listener, gateway: &Gateway, limit: Duration) -> Result<(), Failure> {
    gateway.covered.begin_shutdown(limit);
    let finished = timeout(limit, async {
        listener.drain().await;
        gateway.covered.idle().await;
    });
    // An endless stream always outlasts the limit. Only an unfinished covered request is a failure.
    if finished.await.is_err() && timeout(Duration::ZERO, gateway.covered.idle()).await.is_err() {
        let message =
            "protected requests did not finish within shutdown-timeout-ms; their keys may stay pending";
        return Err(Failure::Runtime(message.to_owned()));
    }
    tracing::info!("stopped");
    Ok(())
}

fn bind(address: SocketAddr) -> Result<(TcpListener, SocketAddr), Failure> {
    let listen = || {
        let socket = if address.is_ipv4() {
            TcpSocket::new_v4()
        } else {
            TcpSocket::new_v6()
        }?;
        socket.set_reuseaddr(true)?;
        // `::` also accepts IPv4, as it does for the server, whatever the system's default is.
        if address.is_ipv6() {
            socket2::SockRef::from(&socket).set_only_v6(false)?;
        }
        socket.bind(address)?;
        let bound = socket.local_addr()?;
        Ok((socket.listen(BACKLOG)?, bound))
    };
    listen().map_err(failed(&format!("listen on {address}")))
}

fn failed(action: &str) -> impl Fn(io::Error) -> Failure {
    move |error| Failure::Runtime(format!("cannot {action}: {error}"))
}
