//! Logins and TLS on outgoing connections, with the users of `docs/guides/security.md`.

mod replica;
mod tools;
mod voters;
