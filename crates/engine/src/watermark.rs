//! The progress of the log as three ordered positions.
//!
//! * `appended` is the end of the data in memory. A write command advances it immediately.
//! * `written` is the end of the data in the kernel. This data survives a process crash, but not a power loss.
//! * `synced` is the written position when the last successful sync was *called*. Later data may be on disk in part,
//!   and in any order.
//!
//! The wal thread reports `written` and `synced` asynchronously. A report can lag far behind `appended`, but never
//! exceeds it.

use idem_protocol::Lsn;

/// Enforces `synced <= written <= appended`, in release builds too.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Watermarks {
    appended: Lsn,
    written: Lsn,
    synced: Lsn,
}

impl Watermarks {
    /// The positions of a log that is durable up to `end`.
    pub const fn durable(end: Lsn) -> Self {
        Watermarks {
            appended: end,
            written: end,
            synced: end,
        }
    }

    /// The end of the last record appended.
    pub const fn appended(self) -> Lsn {
        self.appended
    }

    /// The end of the data that the kernel has.
    pub const fn written(self) -> Lsn {
        self.written
    }

    /// The end of the data that is known to be on disk.
    pub const fn synced(self) -> Lsn {
        self.synced
    }

    /// Registers an appended record that ends at `end`.
    pub fn append(&mut self, end: Lsn) {
        self.advance(Watermarks {
            appended: end,
            ..*self
        });
    }

    /// Updates the positions from a report of the wal thread.
    pub fn progress(&mut self, written: Lsn, synced: Lsn) {
        self.advance(Watermarks {
            written,
            synced,
            ..*self
        });
    }

    /// Panics on a violation, because the server could otherwise acknowledge data that the log does not hold.
    fn advance(&mut self, next: Watermarks) {
        let in_order = next.synced <= next.written && next.written <= next.appended;
        assert!(in_order, "positions of the log out of order: {next:?}");
        let forward =
            self.synced <= next.synced && self.written <= next.written && self.appended <= next.appended;
        assert!(forward, "positions of the log went back: {self:?} to {next:?}");
        *self = next;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn marks(synced: u64, written: u64, appended: u64) -> Watermarks {
        Watermarks {
            appended: Lsn::new(appended),
            written: Lsn::new(written),
            synced: Lsn::new(synced),
        }
    }

    /// Enumerates small positions. A step must succeed exactly when it keeps the order and no position decreases.
    #[test]
    fn the_order_is_enforced() {
        let range = 0..4_u64;
        for (written, synced, appended) in range
            .clone()
            .flat_map(|w| (0..4).flat_map(move |s| (0..4).map(move |a| (w, s, a))))
        {
            if !(synced <= written && written <= appended) {
                continue;
            }
            for (next_written, next_synced) in range.clone().flat_map(|w| (0..4).map(move |s| (w, s))) {
                let allowed = next_synced <= next_written
                    && next_written <= appended
                    && next_synced >= synced
                    && next_written >= written;
                let step = std::panic::catch_unwind(|| {
                    let mut marks = marks(synced, written, appended);
                    marks.progress(Lsn::new(next_written), Lsn::new(next_synced));
                    marks
                });
                assert_eq!(
                    step.is_ok(),
                    allowed,
                    "{synced} {written} {appended} to {next_synced} {next_written}"
                );
            }
        }
    }
}
