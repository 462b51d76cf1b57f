//! `--metrics-port`: `/metrics`, `/healthz` and `/readyz`. The primary reports the age of the backup itself.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener};

use hyper::body::Incoming;
use hyper::{Request, Response, StatusCode};
use idem_http_server::{Endpoints, Exposition, Kind, Service, Settings, line, route, serve};
use idem_options::watch::{FAILED_HELP, FAILED_METRIC};
use idem_stderr::{DROPPED_HELP, DROPPED_METRIC};
use idem_transport::Tls;
use socket2::{Domain, Socket, Type};
use tokio::runtime::Builder;
use tokio::task::LocalSet;

use super::uploads::Uploads;
use crate::cmd::login::WatchedLogin;
use crate::terminal::exit::{Context, Result};
use crate::terminal::output::note;

const SETTINGS: Settings = Settings {
    connections_max: 64,
    request_bytes_max: 16 << 10,
    allows_half_close: true,
    tls: None,
};

#[derive(Clone)]
pub(super) struct Status {
    pub(super) login: WatchedLogin,
    pub(super) uploads: Option<Uploads>,
}

impl Status {
    /// Serves on a thread until the process exits.
    pub(super) fn serve(self, address: SocketAddr) -> Result<()> {
        let start = || {
            let runtime = Builder::new_current_thread().enable_all().build()?;
            let bound = listen(address)?;
            let address = SocketAddr::new(address.ip(), bound[0].local_addr()?.port());
            let mut listeners = Vec::new();
            for listener in bound {
                listener.set_nonblocking(true)?;
                listeners.push(runtime.block_on(async { tokio::net::TcpListener::from_std(listener) })?);
            }
            note!("serving metrics on {address}");
            std::thread::Builder::new().spawn(move || {
                let tasks = LocalSet::new();
                for listener in listeners {
                    tasks.spawn_local(serve(listener, SETTINGS, self.clone()));
                }
                runtime.block_on(tasks);
            })
        };
        start()
            .map(drop)
            .context(format_args!("--metrics-port {address}"))
    }
}

/// Returns at least one listener. All have the same port.
fn listen(address: SocketAddr) -> io::Result<Vec<TcpListener>> {
    if address.ip() != Ipv6Addr::UNSPECIFIED {
        return Ok(vec![TcpListener::bind(address)?]);
    }
    // With a socket for each family, a machine without IPv6 still gets its probes.
    let ipv4 = TcpListener::bind((Ipv4Addr::UNSPECIFIED, address.port()))?;
    let ipv6 = listen_on_ipv6(ipv4.local_addr()?.port());
    Ok(Vec::from_iter([ipv4].into_iter().chain(ipv6)))
}

fn listen_on_ipv6(port: u16) -> io::Result<TcpListener> {
    let socket = Socket::new(Domain::IPV6, Type::STREAM, None)?;
    socket.set_reuse_address(true)?;
    socket.set_only_v6(true)?;
    socket.bind(&SocketAddr::from((Ipv6Addr::UNSPECIFIED, port)).into())?;
    socket.listen(128)?;
    Ok(socket.into())
}

impl Service for Status {
    async fn respond(&self, request: Request<Incoming>) -> Response<String> {
        route(self, request.method(), request.uri()).await
    }
}

impl Endpoints for Status {
    async fn metrics(&self) -> Exposition {
        let mut page = Exposition::default();
        page.add(
            (DROPPED_METRIC, DROPPED_HELP, Kind::Counter),
            [],
            idem_stderr::dropped_lines() as f64,
        );
        let mut gauge = |name, help, value| page.add((name, help, Kind::Gauge), [], value);
        gauge(
            FAILED_METRIC,
            FAILED_HELP,
            u8::from(self.login.has_failed()).into(),
        );
        if let Some(seconds) = self.login.tls.as_ref().and_then(Tls::expires_at) {
            gauge(
                "idem_tls_certificate_expiry_timestamp_seconds",
                "Unix time at which the loaded certificate expires.",
                seconds as f64,
            );
        }
        if let Some(uploads) = &self.uploads {
            gauge(
                "idem_upload_age_seconds",
                "Time since the newest complete copy in the bucket was up to date, or +Inf.",
                uploads.age().map_or(f64::INFINITY, |age| age.as_secs_f64()),
            );
            gauge(
                "idem_upload_interval_seconds",
                "The value of --upload-every.",
                uploads.interval.as_secs_f64(),
            );
        }
        page
    }

    fn health(&self) -> Response<String> {
        line(StatusCode::OK, "ok")
    }

    async fn readiness(&self, _: &str) -> Response<String> {
        if self.login.tls.as_ref().is_some_and(Tls::has_expired) {
            let reason = "certificate: the certificate in --cert has expired; renew it";
            return line(StatusCode::SERVICE_UNAVAILABLE, reason);
        }
        line(StatusCode::OK, "ok")
    }
}
