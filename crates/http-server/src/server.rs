//! Serves one request per connection, and bounds the connections in count, rate, bytes and time.

use std::cell::Cell;
use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use hyper::body::Incoming;
use hyper::header::{CONTENT_TYPE, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use idem_transport::{AsyncStream, Tls};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::{JoinHandle, spawn_local};
use tokio::time::{Instant, sleep, sleep_until};

/// A client has this long for each step: to send its request, to read the response, and to close.
const CLIENT_TIME_MAX: Duration = Duration::from_secs(5);
/// The pause after each connection. It bounds the CPU time that a flood takes from the rest of the process.
const ACCEPT_PAUSE: Duration = Duration::from_millis(2);
const ERROR_PAUSE: Duration = Duration::from_millis(50);

/// The limits of one port.
pub struct Settings {
    /// At this count, a new connection displaces an old one.
    pub connections_max: usize,
    /// The limit for the request line and the headers: at least 8 KiB.
    pub request_bytes_max: usize,
    /// Whether a client gets its response after it has closed its sending side. Otherwise that cancels the request.
    pub allows_half_close: bool,
    /// With certificates, the port serves only HTTPS.
    pub tls: Option<Tls>,
}

/// The reason why a connection has no request.
pub enum Failure {
    /// The TLS handshake has failed.
    Handshake(io::Error),
    /// The client does not speak HTTP/1.
    Protocol(hyper::Error),
}

/// The application behind a port.
pub trait Service: 'static {
    /// Answers one request. The server sets no time limit.
    fn respond(&self, request: Request<Incoming>) -> impl Future<Output = Response<String>>;

    /// A client can cause any number of calls, so a log line needs a rate limit.
    fn report(&self, _: SocketAddr, _: Failure) {}
}

/// Accepts the next connection. Errors such as a lack of file descriptors pass, so it logs the first one and retries.
pub async fn accept(listener: &TcpListener) -> (TcpStream, SocketAddr) {
    let mut has_failed = false;
    loop {
        match listener.accept().await {
            Ok(accepted) => return accepted,
            Err(_) if has_failed => {}
            Err(error) => tracing::warn!("cannot accept an HTTP connection: {error}"),
        }
        has_failed = true;
        sleep(ERROR_PAUSE).await;
    }
}

/// Serves each connection in a task of the current `LocalSet`.
pub async fn serve(listener: TcpListener, settings: Settings, service: impl Service) -> Infallible {
    let (server, mut connections) = (Rc::new(Server { settings, service }), Vec::new());
    loop {
        let (stream, address) = accept(&listener).await;
        make_room(&mut connections, server.settings.connections_max).await;
        let phase = Rc::new(Cell::new(Phase::Idle(Instant::now())));
        let (server, own_phase) = (Rc::clone(&server), Rc::clone(&phase));
        let task = spawn_local(async move {
            tokio::select! {
                // An error of the connection concerns only its client.
                _ = server.converse(stream, address, &own_phase) => {}
                () = client_timeout(&own_phase) => {}
            }
        });
        connections.push(Connection { task, phase });
        sleep(ACCEPT_PAUSE).await;
    }
}

struct Connection {
    task: JoinHandle<()>,
    phase: Rc<Cell<Phase>>,
}

/// The server has waited for the client since each instant.
#[derive(Clone, Copy)]
enum Phase {
    /// Before the request, or after the response.
    Idle(Instant),
    Responding,
    Sending(Instant),
}

async fn client_timeout(phase: &Cell<Phase>) {
    loop {
        match phase.get() {
            Phase::Responding => sleep(CLIENT_TIME_MAX).await,
            Phase::Idle(since) | Phase::Sending(since) if since.elapsed() >= CLIENT_TIME_MAX => return,
            Phase::Idle(since) | Phase::Sending(since) => sleep_until(since + CLIENT_TIME_MAX).await,
        }
    }
}

/// Closes the oldest idle connection. If new connections were refused, idle sockets could fail a liveness probe.
async fn make_room(connections: &mut Vec<Connection>, connections_max: usize) {
    connections.retain(|connection| !connection.task.is_finished());
    if connections.len() >= connections_max {
        let idle = connections
            .iter()
            .position(|connection| matches!(connection.phase.get(), Phase::Idle(_)));
        let task = connections.remove(idle.unwrap_or(0)).task;
        task.abort();
        let _ = task.await;
    }
}

struct Server<S> {
    settings: Settings,
    service: S,
}

impl<S: Service> Server<S> {
    async fn converse(&self, stream: TcpStream, address: SocketAddr, phase: &Cell<Phase>) -> io::Result<()> {
        let mut stream = AsyncStream::accept(stream, self.settings.tls.as_ref())?;
        match stream.handshake().await {
            Ok(()) => self.answer(&mut stream, address, phase).await,
            Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                self.service.report(address, Failure::Handshake(error));
            }
            Err(error) => return Err(error),
        }
        phase.set(Phase::Idle(Instant::now()));
        // Unread input causes a TCP reset, which could discard the response or the TLS alert.
        let mut stream = stream.end_tls();
        stream.shutdown().await?;
        let mut unread = stream.take(self.settings.request_bytes_max as u64);
        tokio::io::copy(&mut unread, &mut tokio::io::sink())
            .await
            .map(drop)
    }

    async fn answer(&self, stream: &mut AsyncStream, address: SocketAddr, phase: &Cell<Phase>) {
        let service = service_fn(|request| async move {
            phase.set(Phase::Responding);
            let response = self.service.respond(request).await;
            phase.set(Phase::Sending(Instant::now()));
            Ok::<_, Infallible>(response)
        });
        let served = http1::Builder::new()
            .keep_alive(false)
            .half_close(self.settings.allows_half_close)
            .max_buf_size(self.settings.request_bytes_max)
            .serve_connection(TokioIo::new(stream), service)
            .await;
        if let Some(error) = served.err().filter(hyper::Error::is_parse) {
            self.service.report(address, Failure::Protocol(error));
        }
    }
}

/// A response with one line of plain text.
pub fn line(status: StatusCode, text: &str) -> Response<String> {
    response(status, "text/plain; charset=utf-8", format!("{text}\n"))
}

/// A response with this `Content-Type`.
pub fn response(status: StatusCode, content_type: &'static str, body: String) -> Response<String> {
    let mut response = Response::new(body);
    *response.status_mut() = status;
    response
        .headers_mut()
        .insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}
