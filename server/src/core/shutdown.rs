//! The state that `SHUTDOWN` shares with the core loop.

/// The progress of a shutdown.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ShutdownState {
    /// No shutdown was requested.
    #[default]
    Running,
    /// The process will exit.
    Begun {
        /// Wait neither for a switchover nor for replicas. The log is still synced.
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
}
