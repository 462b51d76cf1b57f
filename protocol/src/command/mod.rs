//! The command table: the single source of command metadata.
//!
//! The table drives arity checks, `COMMAND`, help texts, ACL categories and key positions. A new command needs a row
//! here and an implementation in the engine or the server.
//!
//! # Vocabulary
//!
//! * **row**: a static [`CommandSpec`], found with [`lookup`] or [`spec()`].
//! * **container**: a command whose subcommands have their own rows (`CLIENT`, `COMMAND`, `IDEM`).
//! * **route**: the command and subcommand rows of one call, found with [`resolve`].
//!
//! # IDEM
//!
//! `IDEM key ACTION …` has its key in argument 1, so that clients and proxies can route it without knowing the command.
//! Clients assume that subcommands are in argument 1, so `COMMAND` shows IDEM as a plain single-key command. `COMMAND
//! DOCS` lists the actions as subcommands. Errors and ACL rules use names such as `idem|begin`. Only `IDEM HELP` has no key.

pub mod args;
pub mod docs;
pub mod errors;
mod flags;
mod glob;
mod keys;
mod route;
mod spec;
mod table;

pub use flags::{Categories, Flags};
pub use keys::keys;
pub use route::{Route, is_http, resolve};
pub use spec::{CommandId, CommandSpec, KeySpec, SubcommandId, SubcommandSpec};
pub use table::{all, lookup, spec};
