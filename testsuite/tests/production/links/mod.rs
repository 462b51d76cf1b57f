//! Logins and TLS on outgoing connections, with the users of `docs/guides/security.md`.

mod replica;
mod sentinel;
mod tools;
mod voters;
