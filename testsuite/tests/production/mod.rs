//! The features that a production deployment needs, tested with real processes.

mod abandoned;
mod acl;
mod blocked_stderr;
mod links;
mod metrics;
mod service;
mod tls;
