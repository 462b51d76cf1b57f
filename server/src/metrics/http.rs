//! The metrics thread. It serves one request per connection, and bounds the connections in count, rate, bytes and time.

use std::cell::Cell;
use std::convert::Infallible;
use std::io;
use std::rc::Rc;
use std::time::Duration;

use hyper::Request;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpListener;
use tokio::runtime::Builder;
use tokio::task::{JoinHandle, LocalSet, spawn_local};
use tokio::time::{sleep, timeout};

use super::endpoints::Endpoints;

const CONNECTIONS_MAX: usize = 32;

/// The descriptors of the connections, the listener, the runtime and one file in `/proc`.
pub(crate) const DESCRIPTORS: usize = CONNECTIONS_MAX + 8;

/// The limit for the request line and the headers. No endpoint reads a body.
const REQUEST_BYTES_MAX: usize = 16 << 10;

/// The time for the handshake, the request and the response together.
const CONNECTION_TIME_MAX: Duration = Duration::from_secs(5);

/// The pause after each `accept`. It bounds the CPU time that a flood takes from the shard.
const ACCEPT_PAUSE: Duration = Duration::from_millis(2);

struct Connection {
    task: JoinHandle<()>,
    has_request: Rc<Cell<bool>>,
}

pub(super) fn spawn(listener: std::net::TcpListener, endpoints: Endpoints) -> io::Result<()> {
    let (report, started) = std::sync::mpsc::channel();
    // The thread builds its own runtime, because dropping one inside the shard's runtime would panic.
    let run = move || {
        let started = Builder::new_current_thread()
            .enable_all()
            .build()
            .and_then(|runtime| {
                Ok((
                    runtime.block_on(async { TcpListener::from_std(listener) })?,
                    runtime,
                ))
            });
        match started {
            Ok((listener, runtime)) => {
                let _ = report.send(Ok(()));
                LocalSet::new().block_on(&runtime, accept(listener, Rc::new(endpoints)));
            }
            Err(error) => drop(report.send(Err(error))),
        }
    };
    std::thread::Builder::new()
        .name("idem-metrics".to_owned())
        .spawn(run)?;
    started.recv().map_err(io::Error::other)?
}

async fn accept(listener: TcpListener, endpoints: Rc<Endpoints>) {
    let mut connections = Vec::new();
    loop {
        if let Ok((stream, _)) = listener.accept().await {
            make_room(&mut connections).await;
            let has_request = Rc::new(Cell::new(false));
            let (endpoints, flag) = (Rc::clone(&endpoints), Rc::clone(&has_request));
            let task = spawn_local(async move {
                let _ = timeout(CONNECTION_TIME_MAX, serve(stream, &endpoints, &flag)).await;
            });
            connections.push(Connection { task, has_request });
        }
        sleep(ACCEPT_PAUSE).await;
    }
}

/// Closes the oldest connection without a request. If new connections were refused, idle sockets could fail a liveness probe.
async fn make_room(connections: &mut Vec<Connection>) {
    connections.retain(|connection| !connection.task.is_finished());
    if connections.len() >= CONNECTIONS_MAX {
        let idle = connections
            .iter()
            .position(|connection| !connection.has_request.get());
        let task = connections.remove(idle.unwrap_or(0)).task;
        task.abort();
        let _ = task.await;
    }
}

async fn serve(stream: impl AsyncRead + AsyncWrite + Unpin, endpoints: &Endpoints, has_request: &Cell<bool>) {
    let service = service_fn(|request: Request<Incoming>| async move {
        has_request.set(true);
        Ok::<_, Infallible>(endpoints.respond(request.method(), request.uri()).await)
    });
    let served = http1::Builder::new()
        .keep_alive(false)
        .half_close(true)
        .max_buf_size(REQUEST_BYTES_MAX)
        .serve_connection(TokioIo::new(stream), service);
    if let Err(error) = served.await {
        tracing::debug!("a request on the metrics port failed: {error}");
    }
}
