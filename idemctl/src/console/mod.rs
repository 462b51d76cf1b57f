//! `idemctl console`: a read-only web page on loopback.
//!
//! The page's files are in the binary. Its script polls three JSON endpoints, and keeps the history of the charts.

mod api;
mod guard;

use std::convert::Infallible;
use std::net::Ipv4Addr;
use std::rc::Rc;
use std::time::Duration;

use hyper::header::{CONNECTION, CONTENT_TYPE, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use serde_json::json;
use tokio::net::TcpListener;
use tokio::sync::Semaphore;

use self::api::Api;
use self::guard::Guard;
use crate::deployment::{Deployment, Target};
use crate::exit::{Error, Exit, Result};
use crate::output::{Output, note};

const HELP: &str = "\
The address contains a random token. Every local user who knows it can read what your login can read, so do not share \
it. On a remote machine, forward the port: ssh -L 7380:127.0.0.1:7380 HOST idemctl console ADDR --port 7380";

const CONNECTIONS_MAX: usize = 256;
const HEADER_TIMEOUT: Duration = Duration::from_secs(10);
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Each path below the token, with its type and contents.
const FILES: [(&str, &str, &str); 4] = [
    ("", "text/html; charset=utf-8", include_str!("assets/index.html")),
    (
        "console.css",
        "text/css; charset=utf-8",
        include_str!("assets/console.css"),
    ),
    (
        "console.js",
        "text/javascript; charset=utf-8",
        include_str!("assets/console.js"),
    ),
    (
        "chart.js",
        "text/javascript; charset=utf-8",
        include_str!("assets/chart.js"),
    ),
];

#[derive(Debug, clap::Args)]
#[command(after_help = HELP)]
pub(crate) struct Args {
    /// The port on 127.0.0.1. 0 picks a free one.
    #[arg(long, default_value_t = 0)]
    port: u16,
    #[command(flatten)]
    target: Target,
}

/// Returns only after an error at the start.
pub(crate) async fn run(args: Args, out: Output) -> Result<Exit> {
    let api = Api::new(Deployment::new(&args.target)?).await?;
    let listening = || {
        Error::context(format!(
            "choose another --port, because idemctl cannot listen on port {}",
            args.port
        ))
    };
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, args.port))
        .await
        .map_err(listening())?;
    let guard = Guard::new().map_err(Error::context("cannot create a token"))?;
    let url = format!(
        "http://{}{}",
        listener.local_addr().map_err(listening())?,
        guard.root()
    );
    out.print(&json!({ "url": url }), &url)?;
    note("open this address in a browser; Ctrl-C stops the console");
    let console = Rc::new((guard, api, Semaphore::new(CONNECTIONS_MAX)));
    loop {
        let Ok((stream, _)) = listener.accept().await else {
            tokio::time::sleep(ACCEPT_PAUSE).await;
            continue;
        };
        let console = Rc::clone(&console);
        tokio::task::spawn_local(async move {
            let (guard, api, permits) = &*console;
            let Ok(_permit) = permits.try_acquire() else {
                return;
            };
            let service =
                service_fn(|request| async move { Ok::<_, Infallible>(respond(guard, api, request).await) });
            let mut server = http1::Builder::new();
            server
                .timer(TokioTimer::new())
                .header_read_timeout(HEADER_TIMEOUT);
            // A browser that disconnects is not the operator's problem.
            let _ = server.serve_connection(TokioIo::new(stream), service).await;
        });
    }
}

async fn respond<B>(guard: &Guard, api: &Api, request: Request<B>) -> Response<String> {
    const TEXT: &str = "text/plain; charset=utf-8";
    let (status, content_type, body) = match guard.admit(&request) {
        Err((status, reason)) => (status, TEXT, format!("{reason}\n")),
        Ok(path) => match FILES.iter().find(|(name, ..)| *name == path) {
            Some((_, content_type, text)) => (StatusCode::OK, *content_type, (*text).to_owned()),
            None => match api.get(path, request.uri().query().unwrap_or_default()).await {
                // The page shows an error of the deployment. Any other status means that the console itself has failed.
                Some(result) => {
                    let value = result.unwrap_or_else(|error| json!({ "error": error.to_string() }));
                    (StatusCode::OK, "application/json", value.to_string())
                }
                None => (StatusCode::NOT_FOUND, TEXT, "No such page.\n".to_owned()),
            },
        },
    };
    let mut response = Response::new(body);
    *response.status_mut() = status;
    // A client without the token must not keep one of the connections.
    if status == StatusCode::FORBIDDEN {
        response
            .headers_mut()
            .insert(CONNECTION, HeaderValue::from_static("close"));
    }
    for (name, value) in guard::HEADERS {
        response
            .headers_mut()
            .insert(name, HeaderValue::from_static(value));
    }
    response
        .headers_mut()
        .insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}
