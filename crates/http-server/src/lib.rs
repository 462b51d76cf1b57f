//! The HTTP server behind the metrics ports of idemd and the gateway, and behind idemctl's console.
//!
//! # Deliberately absent
//!
//! HTTP/2, keep-alive and request bodies. The gateway's proxy port needs them, so it shares only [`accept`].

#![forbid(unsafe_code)]

mod endpoints;
mod exposition;
mod server;

pub use endpoints::{Endpoints, route};
pub use exposition::{Exposition, Histogram, Kind};
pub use server::{Failure, Service, Settings, accept, line, response, serve};
