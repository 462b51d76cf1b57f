//! `idem-gateway`: a reverse proxy that gives any backend the contract of the `idem-http` layer.
//!
//! ```text
//! listener ─▶ gateway ─┬─ another method, or a skipped path ──▶ passthrough ──────────────────▶ upstream
//!             (headers) └─ covered ─▶ caller ─▶ idem-http layer ─▶ covered::forward, at most once ─▶ upstream
//!                                    (auth-url)      │   └─ abandoned ─▶ resolver (resolve-url)
//!                                                  idemd
//! ```
//!
//! # Invariants
//! * The gateway keeps no state about operations, so any number of gateways can share a store.
//! * It frees a key only if nothing was sent, or if the status is in `release-status`.
//! * The authorization check, the layer and the backend all see the same headers, because `headers` runs first.
//! * A request that passes through never touches the store, and its bodies are never buffered.
//! * Each request holds a permit while it uses a connection to a server, and all permits fit the limit of open files.
//! * Log lines contain no keys, principals, paths or passwords.
//!
//! # Deliberately absent
//! Load balancing, retries, caching, rewriting of paths, and a default principal or scope.
#![forbid(unsafe_code)]

mod caller;
mod config;
mod cors;
mod covered;
mod failure;
mod gateway;
mod half_close;
mod headers;
mod limits;
mod listener;
mod logging;
mod login;
mod passthrough;
mod permits;
mod platform;
mod recorder;
mod redirects;
mod reload;
mod reply;
mod resolver;
mod run;
mod skip;
mod status;
mod store;
mod tls;
mod upstream;
mod watched;

use std::io::Write;
use std::process::ExitCode;

use config::{Invalid, Invocation};
use failure::Failure;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    // The limit on warnings must not hide this line.
    let _flush = idem_stderr::start(|message| tracing::error!("{message}"));
    let result = match config::parse(std::env::args_os().collect()) {
        Ok(Invocation::Run(options)) => run::run(*options),
        Ok(Invocation::Print(text)) => {
            // A closed pipe is not a failure.
            let _ = writeln!(std::io::stdout(), "{text}");
            Ok(())
        }
        Err(Invalid::Flags(error)) => return ExitCode::from(idem_options::print_flag_error(&error)),
        Err(Invalid::Configuration(error)) => error.exit(),
    };
    let (code, message) = match result {
        Ok(()) => return ExitCode::SUCCESS,
        Err(Failure::Runtime(message)) => (1, message),
        Err(Failure::Usage(message)) => (2, message),
        Err(Failure::WrongFlag(message)) => (idem_options::WRONG_FLAG, message),
    };
    idem_stderr::write_last(&format!("idem-gateway: {message}\n"));
    ExitCode::from(code)
}
