//! The state that `SHUTDOWN` shares with the core loop.

/// The arguments of `SHUTDOWN`. No argument skips the sync of the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShutdownOptions {
    /// Write a snapshot first.
    pub save: bool,
    /// Wait neither for a switchover nor for replicas.
    pub now: bool,
    /// Stop even if the snapshot fails.
    pub force: bool,
}

/// The progress of a shutdown.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ShutdownState {
    /// No shutdown was requested.
    #[default]
    Running,
    /// `SHUTDOWN SAVE` of the client with this id waits for its snapshot. It continues if the client disconnects.
    Saving(u64, ShutdownOptions),
    /// The process will exit.
    Begun {
        /// See [`ShutdownOptions::now`].
        now: bool,
    },
}

impl ShutdownState {
    /// Whether the process will exit.
    pub fn has_begun(self) -> bool {
        matches!(self, ShutdownState::Begun { .. })
    }

    /// Whether the shutdown waits for a switchover and for replicas.
    pub(crate) fn waits_for_nodes(self) -> bool {
        self != ShutdownState::Begun { now: true }
    }

    pub(crate) fn begin(&mut self, now: bool) {
        let now = now || !self.waits_for_nodes();
        *self = ShutdownState::Begun { now };
    }

    /// Begins the shutdown when the snapshot of `client` is done.
    pub(crate) fn begin_after_save(&mut self, client: u64, options: ShutdownOptions) {
        if *self == ShutdownState::Running {
            *self = ShutdownState::Saving(client, options);
        }
    }

    /// Takes the result of the snapshot that `client` has waited for.
    pub(super) fn saved(&mut self, client: u64, is_saved: bool) {
        match *self {
            ShutdownState::Saving(id, options) if id == client && (is_saved || options.force) => {
                self.begin(options.now)
            }
            ShutdownState::Saving(id, _) if id == client => {
                tracing::warn!("SHUTDOWN SAVE is cancelled, because the snapshot failed");
                *self = ShutdownState::Running;
            }
            _ => {}
        }
    }

    /// Performs `SHUTDOWN ABORT`.
    pub(crate) fn abort(&mut self) -> Result<(), &'static str> {
        match self {
            ShutdownState::Running => Err("ERR No shutdown in progress."),
            ShutdownState::Begun { .. } => {
                Err("ERR The server is already stopping; the shutdown cannot be aborted")
            }
            ShutdownState::Saving(..) => {
                tracing::warn!("SHUTDOWN SAVE is cancelled, because a client sent SHUTDOWN ABORT");
                *self = ShutdownState::Running;
                Ok(())
            }
        }
    }
}
