//! The sources of `idem-client` with the bugs of `bugs.txt`. The product itself thus contains no switch for a bug.
//!
//! `IDEM_SABOTAGE` names a conformance case, and enables the bugs for it.

#![allow(warnings, clippy::all, reason = "idem-client has the lints")]

// `cargo xtask tidy` does not see the generated sources.
use {bytes as _, futures_util as _, getrandom as _, idem_protocol as _, idem_tls_errors as _, metrics as _};
use {redis as _, ring as _, serde as _, serde_json as _, thiserror as _, tokio as _, tracing as _};

include!(concat!(env!("OUT_DIR"), "/lib.rs"));

fn is_broken_for(cases: &[&str]) -> bool {
    std::env::var("IDEM_SABOTAGE").is_ok_and(|case| cases.contains(&case.as_str()))
}
