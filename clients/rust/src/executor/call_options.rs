//! The options of one call.

use std::time::{Duration, SystemTime};

/// The options of one call. Converts from `None`, from a `SystemTime` for `created_at`, and from a `Duration` for `retention`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CallOptions {
    /// When the operation was created: from 2001 to 60 s in the future. Needs
    /// [`keep_unresolved`](crate::ExecutorBuilder::keep_unresolved).
    ///
    /// Without it, a retry runs again once its record has expired or was lost in a restore. With it, such a retry is
    /// abandoned and `forgotten`, and so is a first attempt that is older than nine tenths of the retention.
    ///
    /// **It must be the same in every delivery, and not after the first attempt.** Take it from the payload, because a message
    /// that is published again gets a new timestamp.
    pub created_at: Option<SystemTime>,
    /// Overrides [`ExecutorBuilder::retention`](crate::ExecutorBuilder::retention), and has its range.
    pub retention: Option<Duration>,
}

impl From<SystemTime> for CallOptions {
    /// Sets only `created_at`.
    fn from(created_at: SystemTime) -> CallOptions {
        CallOptions {
            created_at: Some(created_at),
            retention: None,
        }
    }
}

impl From<Option<Duration>> for CallOptions {
    /// Sets only the retention.
    fn from(retention: Option<Duration>) -> CallOptions {
        CallOptions {
            created_at: None,
            retention,
        }
    }
}

impl From<Duration> for CallOptions {
    /// Sets only the retention.
    fn from(retention: Duration) -> CallOptions {
        Some(retention).into()
    }
}
