//! The sources of `idem-client` with the bugs of `bugs.txt`. The product itself thus contains no switch for a bug.
//!
//! `IDEM_SABOTAGE` names a conformance case, and enables the bugs for it.

#![allow(warnings, clippy::all, reason = "idem-client has the lints")]

// `cargo xtask tidy` does not see the generated sources.
use bytes as _;
use futures_util as _;
use getrandom as _;
use idem_protocol as _;
use idem_tls_errors as _;
use metrics as _;
use redis as _;
use ring as _;
use serde as _;
use serde_json as _;
use thiserror as _;
use tokio as _;
use tracing as _;

include!(concat!(env!("OUT_DIR"), "/lib.rs"));

fn is_broken_for(cases: &[&str]) -> bool {
    std::env::var("IDEM_SABOTAGE").is_ok_and(|case| cases.contains(&case.as_str()))
}
