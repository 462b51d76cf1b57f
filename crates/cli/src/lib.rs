//! The arguments, the notation and the reader of INFO that walctl and idemctl share. An operator can paste a key from one into the other.

#![forbid(unsafe_code)]

mod confirm;
mod connect;
pub mod info;
pub mod manual;
pub mod parse;
mod signals;
pub mod text;

pub use confirm::{Unconfirmed, confirm};
pub use connect::{ConnectArgs, PASSWORD_VARIABLE};
pub use signals::{exit_on_signals, exit_on_signals_as_process_1};
