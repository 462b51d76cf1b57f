//! Estimates `usec` in `INFO commandstats` from a sample of calls. Timing every call would slow a pipelined GET by a fifth.

use std::time::Duration;

use idem_engine::CommandStat;

use crate::os::clock::boot_time;

/// The server times this many first calls of a command, and then one in this many. A prime avoids the period of most
/// pipelines.
const SAMPLE_EVERY: u64 = 61;

/// A call that is being timed.
pub(super) struct Sample {
    began: Duration,
    /// The number of the call, from 1.
    call: u64,
}

impl Sample {
    /// Starts timing if the next call of the command belongs to the sample.
    pub(super) fn begin(row: &CommandStat) -> Option<Sample> {
        let call = row.calls + 1;
        (weight(call) > 0).then(|| Sample {
            began: boot_time(),
            call,
        })
    }

    /// Adds the time, unless the command was rejected or only queued.
    pub(super) fn end(self, row: &mut CommandStat) {
        if row.calls == self.call {
            let nanos = u64::try_from(boot_time().saturating_sub(self.began).as_nanos()).unwrap_or(u64::MAX);
            row.nanos = row.nanos.saturating_add(nanos.saturating_mul(weight(self.call)));
        }
    }
}

/// The number of calls that this call represents.
fn weight(call: u64) -> u64 {
    match call {
        ..=SAMPLE_EVERY => 1,
        _ if call.is_multiple_of(SAMPLE_EVERY) => SAMPLE_EVERY,
        _ => 0,
    }
}

#[cfg(test)]
mod tests {
    use super::{SAMPLE_EVERY, weight};

    #[test]
    fn the_sample_represents_every_call_once() {
        for calls in [1, SAMPLE_EVERY, 100 * SAMPLE_EVERY] {
            assert_eq!((1..=calls).map(weight).sum::<u64>(), calls);
        }
    }
}
