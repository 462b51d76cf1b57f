//! Starts, traces and kills the real binaries.

pub mod binaries;
mod captured;
pub mod client;
mod daemon;
mod io_bytes;
pub mod kill;
pub mod log_queue;
pub mod loopfs;
pub mod namespace;
mod options;
pub mod postgres;
mod probe;
pub mod program;
pub mod ready;
mod redis;
pub mod spawn;
pub mod strace;
mod stuck_pipe;
pub mod tear;
mod timeouts;

pub use client::{Client, ClientError};
pub use daemon::Daemon;
pub use io_bytes::IoBytes;
pub use options::IdemdOptions;
pub use probe::{Probe, raise_open_files_limit};
pub use ready::Ready;
pub use redis::Redis;
pub use spawn::Idemd;
pub use strace::Strace;
pub use stuck_pipe::StuckPipe;
pub use timeouts::Timeouts;
