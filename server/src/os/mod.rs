//! The server's use of the operating system and of the async runtime. Nothing here knows the server's state.

pub(crate) mod boot;
pub(crate) mod cgroup;
pub mod clock;
pub(crate) mod disk;
pub(crate) mod entropy;
pub mod exit;
pub(crate) mod liveness;
pub mod logging;
pub(crate) mod platform;
pub(crate) mod procfs;
pub mod reload;
pub(crate) mod signals;
pub(crate) mod systemd;
pub(crate) mod tasks;
pub(crate) mod tcp;
