//! Logins and TLS on outgoing connections, with the users of `docs/security.md`.

mod cluster;
mod replica;
mod sentinel;
mod tools;
