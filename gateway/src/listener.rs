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
use ipnet::IpNet;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsAcceptor;

use crate::config::Options;
use crate::gateway::Gateway;
use crate::headers::Peer;
use crate::reply::{Problem, Reply, boxed};
use crate::tls;
use crate::upstream::BUFFER_BYTES;
use crate::watched::{Progress, Watched};

const HTTP2_STREAMS_MAX: u32 = 100;

pub(crate) struct Listener {
    gateway: Arc<Gateway>,
    http: auto::Builder<TokioExecutor>,
    tls: Option<TlsAcceptor>,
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
    /// The responses that an HTTP/2 connection owes. `None` for HTTP/1.1, where the kernel notices a client that does not read.
    streams: Mutex<Option<Vec<Weak<Progress>>>>,
}

impl Connection {
    async fn respond(self: Arc<Self>, request: Request<Incoming>) -> Result<Reply, Infallible> {
        self.has_new_request.store(true, Relaxed);
        let progress = (request.version() == Version::HTTP_2).then(|| self.add_stream());
        let reply = self
            .gateway
            .handle(request, &self.peer, &self.permit)
            .await
            .unwrap_or_else(Problem::reply);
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

/// Accepts the next connection. Errors such as a lack of file descriptors pass, so they do not end the gateway.
pub(crate) async fn accept(socket: &TcpListener) -> (TcpStream, std::net::SocketAddr) {
    loop {
        match socket.accept().await {
            Ok(accepted) => return accepted,
            Err(error) => tracing::warn!("cannot accept a connection: {error}"),
        }
        sleep(Duration::from_millis(50)).await;
    }
}

impl Listener {
    pub(crate) fn new(gateway: Arc<Gateway>, options: &Options) -> Result<Listener, String> {
        let mut http = auto::Builder::new(TokioExecutor::new());
        http.http1()
            .timer(TokioTimer::new())
            .header_read_timeout(options.client_timeout)
            .max_buf_size(BUFFER_BYTES);
        http.http2()
            .timer(TokioTimer::new())
            .max_concurrent_streams(HTTP2_STREAMS_MAX)
            .max_send_buf_size(BUFFER_BYTES)
            .keep_alive_interval(options.client_timeout)
            .keep_alive_timeout(options.client_timeout);
        let identity = options.tls_cert_file.as_ref().zip(options.tls_key_file.as_ref());
        Ok(Listener {
            gateway,
            http,
            tls: identity.map(|(cert, key)| tls::acceptor(cert, key)).transpose()?,
            trusted_proxies: options.trusted_proxies.clone(),
            client_timeout: options.client_timeout,
            permits: Arc::new(Semaphore::new(options.max_connections as usize)),
            stopping: watch::Sender::new(false),
        })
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
                peer: Peer::new(address, self.tls.is_some(), is_trusted),
                permit: Arc::new(permit.expect("the semaphore is never closed")),
                has_new_request: AtomicBool::new(false),
                streams: Mutex::default(),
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
        stopping: watch::Receiver<bool>,
    ) {
        // These fail only if the client has already left.
        let socket = SockRef::from(&stream);
        let _ = socket.set_tcp_nodelay(true);
        let _ = socket.set_tcp_keepalive(&TcpKeepalive::new().with_time(Duration::from_secs(30)));
        // The kernel then also drops a client that has stopped reading.
        let _ = socket.set_tcp_user_timeout(Some(self.client_timeout));
        match &self.tls {
            None => self.converse(stream, connection, stopping).await,
            Some(tls) => {
                if let Ok(Ok(stream)) = timeout(self.client_timeout, tls.accept(stream)).await {
                    Box::pin(self.converse(stream, connection, stopping)).await;
                }
            }
        }
    }

    async fn converse<S>(&self, stream: S, connection: Connection, mut stopping: watch::Receiver<bool>)
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let connection = Arc::new(connection);
        let service = hyper::service::service_fn(|request| Arc::clone(&connection).respond(request));
        let mut serving = pin!(
            self.http
                .serve_connection_with_upgrades(TokioIo::new(stream), service)
        );
        // hyper has no timeout before the first byte, for an idle HTTP/2 connection, or for a closed flow-control window.
        let (mut is_closing, mut was_drained) = (false, false);
        loop {
            tokio::select! {
                biased;
                // An error of the connection concerns only its client.
                _ = &mut serving => return,
                _ = stopping.changed(), if !is_closing => {}
                () = sleep(self.client_timeout) => {
                    let mut has_stalled = false;
                    if let Some(streams) = connection.open_streams() {
                        let is_stalled = |stream: &Arc<Progress>| {
                            !stream.is_waiting() && stream.last_frame().elapsed() >= self.client_timeout
                        };
                        // Behind a load balancer, the other streams belong to other users, so they may finish.
                        has_stalled = streams.iter().any(is_stalled);
                        // The last frames of finished responses have had a whole period.
                        if was_drained || has_stalled && streams.iter().all(is_stalled) {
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
