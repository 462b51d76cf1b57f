//! Decides whether a server outside a cluster may begin a log.
//!
//! An empty directory is either a new deployment or a volume that is not mounted, and only the operator knows which. In
//! the second case, a new log would take operations that the mounted volume later lacks. Unless `auto-init` is on, only
//! `walctl init` therefore gives a directory its role. `idem_raft::Config::auto_init` is the same rule for a cluster.

use idem_wal::recovery::advice::shell_quote;

use super::error::StartError;
use crate::config::Options;
use crate::os::exit::Exit;

/// Whether the options allow a start without a log, because the server may begin one or can copy one.
pub(super) fn may_be_empty(options: &Options) -> bool {
    let can_copy = options.replicaof.is_some() || !options.cluster_nodes.is_empty();
    options.auto_init || can_copy
}

/// The error for an empty directory that the options do not allow.
pub(super) fn refuse_empty(options: &Options) -> StartError {
    // The full path reveals a start from another working directory.
    let dir = shell_quote(&std::path::absolute(&options.dir).unwrap_or_else(|_| options.dir.clone()));
    StartError {
        exit: Exit::Refused,
        message: format!(
            "refused: {dir} has no log; nothing was changed.\n\
             If this server belongs to a pair, run `idemctl status` with both addresses first, because the other server may have \
             the data.\n\
             Otherwise take one of these ways, and start the server again:\n  \
             if the data exists, mount its volume, or correct the option dir\n  \
             if the data is lost (see restore.md): walctl restore BACKUP --into {dir}\n  \
             only for a new deployment: walctl init {dir}\n\
             For a trial with temporary data, run `idemd --dev` instead."
        ),
    }
}
