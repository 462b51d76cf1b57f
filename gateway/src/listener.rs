//! Accepts client connections, and bounds their number, their buffers and their idle time.

use std::convert::Infallible;
use std::pin::pin;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use http::{Request, Version};
use hyper::body::Incoming;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use idem_http_server::accept;
use ipnet::IpNet;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio::time::{sleep, timeout};

use crate::config::Options;
use crate::gateway::Gateway;
use crate::half_close::Input;
use crate::headers::Peer;
use crate::platform::set_user_timeout;
use crate::reply::{Reply, boxed};
use crate::tls::{self, Certificates};
use crate::upstream::{BUFFER_BYTES, HEADERS_MAX};
use crate::watched::{Progress, Watched};

const HTTP2_STREAMS_MAX: u32 = 100;
/// After SIGTERM, an HTTP/2 connection without requests gets two such periods to acknowledge GOAWAY.
const STOPPING_PERIOD: Duration = Duration::from_millis(250);
/// After the end of its input, a connection stays open this long for the response to an uncovered request.
const HALF_CLOSED_TIME: Duration = Duration::from_secs(1);

pub(crate) struct Listener {
    gateway: Arc<Gateway>,
    http: auto::Builder<TokioExecutor>,
    certificates: Arc<Certificates>,
    trusted_proxies: Vec<IpNet>,
    client_timeout: Duration,
    permits: Arc<Semaphore>,
    /// Each HTTP connection has a receiver. A WebSocket tunnel has none, so it does not delay a shutdown.
    stopping: watch::Sender<bool>,
}

/// What the requests of one connection share.
struct Connection {
    gateway: Arc<Gateway>,
    peer: Peer,
    permit: Arc<OwnedSemaphorePermit>,
    has_new_request: AtomicBool,
    /// The responses that an HTTP/2 connection owes. `None` after a request in HTTP/1, where the kernel notices a client that does not read.
    streams: Mutex<Option<Vec<Weak<Progress>>>>,
}

impl Connection {
    async fn respond(self: Arc<Self>, request: Request<Incoming>) -> Result<Reply, Infallible> {
        self.has_new_request.store(true, Relaxed);
        let progress = if request.version() == Version::HTTP_2 {
            Some(self.add_stream())
        } else {
            *self.streams.lock().unwrap_or_else(PoisonError::into_inner) = None;
            None
        };
        let reply = self.gateway.handle(request, &self.peer, &self.permit).await;
        Ok(match progress {
            Some(progress) => reply.map(|body| boxed(Watched::response(body, progress))),
            None => reply,
        })
    }

    fn add_stream(&self) -> Arc<Progress> {
        let (progress, mut streams) = (
            Progress::new(true),
            self.streams.lock().unwrap_or_else(PoisonError::into_inner),
        );
        let streams = streams.get_or_insert_default();
        streams.retain(|stream| stream.strong_count() > 0);
        streams.push(Arc::downgrade(&progress));
        progress
    }

    fn open_streams(&self) -> Option<Vec<Arc<Progress>>> {
        let streams = self.streams.lock().unwrap_or_else(PoisonError::into_inner);
        Some(streams.as_ref()?.iter().filter_map(Weak::upgrade).collect())
    }
}

impl Listener {
    pub(crate) fn new(gateway: Arc<Gateway>, certificates: Arc<Certificates>, options: &Options) -> Listener {
        let mut http = auto::Builder::new(TokioExecutor::new());
        http.http1()
            .timer(TokioTimer::new())
            .header_read_timeout(options.client_timeout)
            .half_close(true)
            .preserve_header_case(true)
            .max_headers(HEADERS_MAX)
            .max_buf_size(BUFFER_BYTES);
        http.http2()
            .timer(TokioTimer::new())
            .max_concurrent_streams(HTTP2_STREAMS_MAX)
            .max_header_list_size(u32::try_from(BUFFER_BYTES).expect("the constant is small"))
            .max_send_buf_size(BUFFER_BYTES)
            .keep_alive_interval(options.client_timeout)
            .keep_alive_timeout(options.client_timeout);
        Listener {
            gateway,
            http,
            certificates,
            trusted_proxies: options.trusted_proxies.clone(),
            client_timeout: options.client_timeout,
            permits: Arc::new(Semaphore::new(options.max_connections)),
            stopping: watch::Sender::new(false),
        }
    }

    /// Dropping the future closes `socket`, but no connection.
    pub(crate) async fn serve(self: &Arc<Self>, socket: TcpListener) -> Infallible {
        loop {
            if self.permits.available_permits() == 0 {
                tracing::warn!("max-connections is reached; new connections wait");
            }
            let permit = Arc::clone(&self.permits).acquire_owned().await;
            let (stream, address) = accept(&socket).await;
            let address = address.ip().to_canonical();
            let is_trusted = self
                .trusted_proxies
                .iter()
                .any(|network| network.contains(&address));
            let connection = Connection {
                gateway: Arc::clone(&self.gateway),
                peer: Peer::new(address, self.certificates.server().is_some(), is_trusted),
                permit: Arc::new(permit.expect("the semaphore is never closed")),
                has_new_request: AtomicBool::new(false),
                streams: Mutex::new(Some(Vec::new())),
            };
            tokio::spawn(Arc::clone(self).open(stream, connection, self.stopping.subscribe()));
        }
    }

    /// Closes idle connections, and waits until the others have sent their responses.
    pub(crate) async fn drain(&self) {
        self.stopping.send_replace(true);
        self.stopping.closed().await;
    }

    async fn open(
        self: Arc<Self>,
        stream: TcpStream,
        connection: Connection,
        mut stopping: watch::Receiver<bool>,
    ) {
        // These fail only if the client has already left.
        let socket = SockRef::from(&stream);
        let _ = socket.set_tcp_nodelay(true);
        let _ = socket.set_tcp_keepalive(&TcpKeepalive::new().with_time(Duration::from_secs(30)));
        // The kernel then also drops a client that has stopped reading.
        let _ = set_user_timeout(&socket, self.client_timeout);
        let Some(acceptor) = self.certificates.server() else {
            return self.converse(stream, connection, stopping).await;
        };
        let handshake = tokio::select! {
            handshake = timeout(self.client_timeout, acceptor.accept(stream)) => handshake,
            _ = stopping.changed() => return,
        };
        match handshake {
            Ok(Ok(stream)) => Box::pin(self.converse(stream, connection, stopping)).await,
            // A probe that only connects and closes has no TLS error.
            Ok(Err(error)) => {
                if let Some(reason) = tls::explain(&error, "client") {
                    tracing::warn!(
                        "a TLS handshake with {:?} failed: {reason}",
                        connection.peer.address
                    );
                }
            }
            Err(_) => {}
        }
    }

    async fn converse<S>(&self, stream: S, connection: Connection, mut stopping: watch::Receiver<bool>)
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let connection = Arc::new(connection);
        let service = hyper::service::service_fn(|request| Arc::clone(&connection).respond(request));
        let (reader, writer) = tokio::io::split(stream);
        let (reader, input) = Input::pair(reader);
        let stream = TokioIo::new(tokio::io::join(reader, writer));
        let mut serving = pin!(self.http.serve_connection_with_upgrades(stream, service));
        // Closing the connection also ends an uncovered request at the backend. A covered one runs on in any case.
        let mut has_left = pin!(async {
            input.ended().await;
            drop(connection.peer.permits.awaits_response.acquire().await);
            sleep(HALF_CLOSED_TIME).await;
        });
        // hyper has no timeout before the first byte, for an idle HTTP/2 connection, or for a closed flow-control window.
        let (mut is_stopping, mut is_closing, mut was_drained) = (false, false, false);
        loop {
            tokio::select! {
                biased;
                // An error of the connection concerns only its client.
                _ = &mut serving => return,
                () = &mut has_left => return,
                _ = stopping.changed(), if !is_stopping => is_stopping = true,
                () = sleep(if is_stopping { STOPPING_PERIOD } else { self.client_timeout }) => {
                    let mut has_stalled = false;
                    if let Some(streams) = connection.open_streams() {
                        let is_stalled = |stream: &Arc<Progress>| {
                            !stream.is_waiting() && stream.last_frame().elapsed() >= self.client_timeout
                        };
                        // Behind a load balancer, the other streams belong to other users, so they may finish.
                        has_stalled = streams.iter().any(is_stalled);
                        // The last frames of finished responses have had a whole period.
                        if was_drained && streams.is_empty() || has_stalled && streams.iter().all(is_stalled) {
                            return;
                        }
                        was_drained = is_closing && streams.is_empty();
                    }
                    if connection.has_new_request.swap(false, Relaxed) && !has_stalled {
                        continue;
                    }
                }
            }
            if !std::mem::replace(&mut is_closing, true) {
                serving.as_mut().graceful_shutdown();
            }
        }
    }
}
