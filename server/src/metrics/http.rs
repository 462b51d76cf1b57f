//! The metrics thread. It serves one request per connection, and bounds the connections in count, rate, bytes and time.

use std::cell::{Cell, RefCell};
use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::{Duration, Instant};

use hyper::Request;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use idem_transport::{AsyncStream, Tls};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Builder;
use tokio::task::{JoinHandle, LocalSet, spawn_local};
use tokio::time::{sleep, timeout};

use super::endpoints::Endpoints;
use crate::clients::{ClientLine, ClientLog, METRICS_CONNECTIONS_MAX};

/// The limit for the request line and the headers. No endpoint reads a body.
const REQUEST_BYTES_MAX: usize = 16 << 10;

/// The time for the handshake, the request and the response together.
const CONNECTION_TIME_MAX: Duration = Duration::from_secs(5);

/// The pause after each `accept`. It bounds the CPU time that a flood takes from the core.
const ACCEPT_PAUSE: Duration = Duration::from_millis(2);

struct Server {
    endpoints: Endpoints,
    tls: Option<Tls>,
    log: RefCell<ClientLog>,
}

struct Connection {
    task: JoinHandle<()>,
    has_request: Rc<Cell<bool>>,
}

pub(super) fn spawn(
    listener: std::net::TcpListener,
    tls: Option<Tls>,
    endpoints: Endpoints,
) -> io::Result<()> {
    let server = Server {
        endpoints,
        tls,
        log: RefCell::default(),
    };
    let (report, started) = std::sync::mpsc::channel();
    // The thread builds its own runtime, because dropping one inside the main runtime would panic.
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
                LocalSet::new().block_on(&runtime, accept(listener, Rc::new(server)));
            }
            Err(error) => drop(report.send(Err(error))),
        }
    };
    std::thread::Builder::new()
        .name("idem-metrics".to_owned())
        .spawn(run)?;
    started.recv().map_err(io::Error::other)?
}

async fn accept(listener: TcpListener, server: Rc<Server>) {
    let mut connections = Vec::new();
    loop {
        if let Ok((stream, address)) = listener.accept().await {
            make_room(&mut connections).await;
            let has_request = Rc::new(Cell::new(false));
            let (server, flag) = (Rc::clone(&server), Rc::clone(&has_request));
            let task = spawn_local(async move {
                let _ = timeout(CONNECTION_TIME_MAX, server.serve(stream, address, &flag)).await;
            });
            connections.push(Connection { task, has_request });
        }
        sleep(ACCEPT_PAUSE).await;
    }
}

/// Closes the oldest connection without a request. If new connections were refused, idle sockets could fail a liveness probe.
async fn make_room(connections: &mut Vec<Connection>) {
    connections.retain(|connection| !connection.task.is_finished());
    if connections.len() >= METRICS_CONNECTIONS_MAX {
        let idle = connections
            .iter()
            .position(|connection| !connection.has_request.get());
        let task = connections.remove(idle.unwrap_or(0)).task;
        task.abort();
        let _ = task.await;
    }
}

impl Server {
    async fn serve(
        &self,
        stream: TcpStream,
        address: SocketAddr,
        has_request: &Cell<bool>,
    ) -> io::Result<()> {
        let mut stream = AsyncStream::accept(stream, self.tls.as_ref())?;
        match stream.handshake().await {
            Ok(()) => self.answer(&mut stream, address, has_request).await,
            Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                self.log(ClientLine::Handshake, || {
                    tracing::warn!(%address, "TLS handshake failed on the metrics port: {error}");
                })
            }
            Err(error) => return Err(error),
        }
        has_request.set(false);
        // Unread input causes a TCP reset, which could discard the response or the TLS alert.
        let mut stream = stream.end_tls();
        stream.shutdown().await?;
        tokio::io::copy(&mut stream.take(REQUEST_BYTES_MAX as u64), &mut tokio::io::sink()).await?;
        Ok(())
    }

    async fn answer(&self, stream: &mut AsyncStream, address: SocketAddr, has_request: &Cell<bool>) {
        let service = service_fn(|request: Request<Incoming>| async move {
            has_request.set(true);
            Ok::<_, Infallible>(self.endpoints.respond(request.method(), request.uri()).await)
        });
        let served = http1::Builder::new()
            .keep_alive(false)
            .half_close(true)
            .max_buf_size(REQUEST_BYTES_MAX)
            .serve_connection(TokioIo::new(stream), service);
        if let Err(error) = served.await
            && error.is_parse()
        {
            let expected = self.tls.as_ref().map_or("HTTP/1 without TLS", |_| "HTTP/1");
            self.log(ClientLine::ProtocolError, || {
                tracing::info!(%address, "closing client: {error}; the metrics port expects {expected}");
            });
        }
    }

    fn log(&self, kind: ClientLine, line: impl FnOnce()) {
        self.log.borrow_mut().write(kind, Instant::now(), line);
    }
}
