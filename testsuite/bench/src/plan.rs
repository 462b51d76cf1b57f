//! The sizes of a run: those for publication, scaled ones, or those of `--quick`.

use std::path::{Path, PathBuf};
use std::time::Duration;

use idem_harness::process::IdemdOptions;
use idem_harness::testdir::TestDir;

use crate::operation::DAY;

/// The default of `--seconds`, at which every part has its published size.
pub(crate) const FULL_SECONDS: u32 = 120;

/// How a run is divided.
#[derive(Clone, Copy)]
pub(crate) struct Windows {
    pub(crate) count: u32,
    /// The first windows, which do not count for the figures of the whole run.
    pub(crate) warm_up: u32,
}

impl Windows {
    pub(crate) const ONE: Windows = Windows { count: 1, warm_up: 0 };
}

pub(crate) struct Plan {
    pub(crate) is_quick: bool,
    pub(crate) idemd: IdemdOptions,
    /// Small segments, and every result in a file.
    pub(crate) small_idemd: IdemdOptions,
    /// The parent of all data directories.
    pub(crate) root: PathBuf,
    pub(crate) rounds: usize,
    /// The rounds of a part whose measurements take only seconds, and therefore vary more.
    pub(crate) short_rounds: usize,
    /// The size of this run, as a fraction of the published one.
    scale: f64,
}

impl Plan {
    pub(crate) fn full(idemd: &Path, root: &Path, seconds: u32) -> Plan {
        let idemd = IdemdOptions::unmodified(idemd).option("auto-init", "yes");
        Plan {
            is_quick: false,
            small_idemd: idemd.clone().spilling().option("wal-segment-bytes", "1mb"),
            idemd,
            root: root.to_owned(),
            rounds: 3,
            short_rounds: 9,
            scale: f64::from(seconds) / f64::from(FULL_SECONDS),
        }
    }

    pub(crate) fn quick(idemd: &Path, root: &Path) -> Plan {
        let full = Plan::full(idemd, root, FULL_SECONDS);
        Plan {
            is_quick: true,
            // Each start would otherwise zero-fill 192 MiB, and no replay would read a file.
            idemd: full.small_idemd.clone(),
            rounds: 1,
            short_rounds: 1,
            scale: 0.001,
            ..full
        }
    }

    /// Scales a duration of the published run.
    pub(crate) fn seconds(&self, published: u32) -> Duration {
        Duration::from_secs(published.into()).mul_f64(self.scale)
    }

    /// Scales a number of operations of the published run.
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "the scale is small and positive"
    )]
    pub(crate) fn count(&self, published: u32) -> u64 {
        (f64::from(published) * self.scale).round() as u64
    }

    /// Scales a retention. In a quick run on a busy machine, a record could expire before its COMPLETE, so none expires.
    pub(crate) fn retention(&self, published_seconds: u32) -> Duration {
        if self.is_quick {
            DAY
        } else {
            self.seconds(published_seconds)
        }
    }

    /// Windows of five seconds in the published run. A busy machine could finish a quick run within its warm-up.
    pub(crate) fn windows(&self, published_seconds: u32, warm_up_seconds: u32) -> Windows {
        if self.is_quick {
            return Windows { count: 2, warm_up: 0 };
        }
        Windows {
            count: published_seconds / 5,
            warm_up: warm_up_seconds / 5,
        }
    }

    /// A new directory on the file system to measure. Dropping it removes it.
    pub(crate) fn directory(&self, name: &str) -> TestDir {
        TestDir::under(&self.root, name, 1)
    }
}
