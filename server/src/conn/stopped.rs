//! The outcome of a batch of commands.

/// The reason why command execution stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stopped {
    /// No complete command is left in the buffer.
    NeedsInput,
    /// The client is on a wait list, and its next command waits.
    Blocked,
    /// The client must read some replies first.
    Backpressure,
    /// The time slice is used up.
    Yield,
    /// QUIT, a protocol error or a limit closes the connection.
    Closing,
}
