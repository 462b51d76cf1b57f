//! The inputs of a start besides the options.

use std::net::SocketAddr;
use std::path::PathBuf;

use crate::os::logging::Levels;

/// The bugs that a test build injects. The default injects no bug.
#[cfg(feature = "sabotage")]
#[derive(Clone, Copy, Debug, Default)]
pub struct Sabotage {
    /// The bug in the engine.
    pub node: idem_engine::Sabotage,
    /// Directory syncs do nothing.
    pub no_directory_sync: bool,
    /// Syncs of result files do nothing.
    pub no_result_sync: bool,
    /// The index uses three bits of its hash. That must change no reply.
    pub has_short_hash: bool,
    /// A replica does not check epochs.
    pub follower_ignores_epoch: bool,
    /// The rule that a cluster node violates.
    pub cluster: Option<idem_cluster::failover::BrokenRule>,
}

/// Start parameters that are not options.
#[derive(Clone, Debug, Default)]
pub struct Settings {
    /// The configuration file, which INFO names.
    pub config_file: Option<PathBuf>,
    /// The handle that CONFIG SET log-level uses.
    pub levels: Levels,
    /// A new log begins without a horizon, and with the deployment id that all servers for development share.
    pub is_development: bool,
    /// Runs after the ready line, with the address of the plaintext port.
    pub on_ready: Option<fn(Option<SocketAddr>)>,
    /// The injected bugs of a test build.
    #[cfg(feature = "sabotage")]
    pub sabotage: Sabotage,
}
