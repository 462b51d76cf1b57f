//! Servers that keep their address across restarts, with load and comparisons for tests of several nodes.

mod clock;
mod compare;
mod load;
mod node;
mod replies;
mod settle;

pub use clock::{reboot, seconds_ahead, with_shifted_clock};
pub(crate) use compare::assert_same_contents;
pub use compare::{assert_same_directories, contents, digest, stop_and_compare};
pub use load::{Load, leave_behind, outrun_the_log, write_kib};
pub use node::{Node, asynchronous, options, reserve_port};
pub use replies::{assert_waits, is_loading, receive, redirect, send, text};
