//! Incoming connections on the TLS port and the Unix socket.

mod handshake;
mod reload;
mod start;
mod support;
mod traffic;
