//! Incoming connections on the TLS port.

mod handshake;
mod reload;
mod start;
mod support;
mod traffic;
