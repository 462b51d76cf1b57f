//! The stored responses and the hashes of the HTTP layer. idemctl reads and writes them without that layer's dependencies.
//!
//! The golden bytes are in `clients/rust-http/testdata`, where the packages for other languages also read them.
#![forbid(unsafe_code)]

pub mod envelope;
pub mod hash;
pub mod headers;
pub mod limits;
