//! `idemctl console`: a read-only web page on loopback.
//!
//! The page's files are in the binary. They hold no data, so only the JSON endpoints need the token. The script polls those, and
//! keeps the history of the charts.

mod api;
mod counts;
mod filter;
mod guard;
mod listing;
mod lookup;
mod pasted;
mod states;

use std::net::Ipv4Addr;

use hyper::body::Incoming;
use hyper::header::HeaderValue;
use hyper::{Request, Response, StatusCode};
use idem_http_server::{Service, Settings, line, response, serve};
use idem_tool_client::deployment::{Deployment, Target};
use serde_json::json;
use tokio::net::TcpListener;

use self::api::Api;
use self::guard::Guard;
use crate::exit::{Error, Exit, Result};
use crate::output::{IDEMCTL, Output, note};

const HELP: &str = "\
The page shows the nodes, the problems and the abandoned operations, with their workers and the commands that resolve them. \
Its search finds an unfinished operation by a part of its key, name or note.

The printed address contains a random token, and signs a browser in. Every local user who knows it can read what your login can \
read, so do not share it. The browser's address bar has no token, so you can share that link. If idemctl runs on a remote \
machine, forward the port, as in the second example.

Examples:
  idemctl console 10.0.0.1:6379
  ssh -L 7380:127.0.0.1:7380 admin-host idemctl console 10.0.0.1:6379 --port 7380";

const SETTINGS: Settings = Settings {
    connections_max: 256,
    // The search has a whole key in its URI, and a browser adds the cookies of all other ports.
    request_bytes_max: 256 << 10,
    // The page gives up a slow request, which must then stop its scan.
    allows_half_close: false,
    tls: None,
};

const SCRIPT: &str = "text/javascript; charset=utf-8";
/// Each file's path, type and contents.
const FILES: [(&str, &str, &str); 11] = [
    ("", "text/html; charset=utf-8", include_str!("assets/index.html")),
    (
        "console.css",
        "text/css; charset=utf-8",
        include_str!("assets/console.css"),
    ),
    ("console.js", SCRIPT, include_str!("assets/console.js")),
    ("chart.js", SCRIPT, include_str!("assets/chart.js")),
    ("focus.js", SCRIPT, include_str!("assets/focus.js")),
    ("list.js", SCRIPT, include_str!("assets/list.js")),
    ("operation.js", SCRIPT, include_str!("assets/operation.js")),
    ("page.js", SCRIPT, include_str!("assets/page.js")),
    ("search.js", SCRIPT, include_str!("assets/search.js")),
    ("session.js", SCRIPT, include_str!("assets/session.js")),
    ("view.js", SCRIPT, include_str!("assets/view.js")),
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
    let api = Api::new(Deployment::new(&args.target, IDEMCTL)?).await?;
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
    match serve(listener, SETTINGS, Console { guard, api }).await {}
}

struct Console {
    guard: Guard,
    api: Api,
}

impl Console {
    async fn get(&self, path: &str, query: &str) -> Response<String> {
        if let Some((_, content_type, text)) = FILES.iter().find(|(name, ..)| *name == path) {
            return response(StatusCode::OK, content_type, (*text).to_owned());
        }
        let Some(result) = self.api.get(path, query).await else {
            return line(StatusCode::NOT_FOUND, "No such page.");
        };
        // The page shows an error of the deployment. Any other status means that the console itself has failed.
        let value = result.unwrap_or_else(|error| json!({ "error": error.to_string() }));
        response(StatusCode::OK, "application/json", value.to_string())
    }
}

impl Service for Console {
    async fn respond(&self, request: Request<Incoming>) -> Response<String> {
        let is_file = |path: &str| FILES.iter().any(|(name, ..)| *name == path);
        let mut response = match self.guard.admit(&request, is_file) {
            Ok(path) => self.get(path, request.uri().query().unwrap_or_default()).await,
            Err((status, reason)) => line(status, reason),
        };
        for (name, value) in guard::HEADERS {
            response
                .headers_mut()
                .insert(name, HeaderValue::from_static(value));
        }
        response
    }
}
