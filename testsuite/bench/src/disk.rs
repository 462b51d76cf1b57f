//! The disk baseline: the time to write and sync one small group, without a server.
//!
//! idemd writes into zero-filled, synced files, so it is compared with writes into such a file. Appending is measured
//! too. It is slower, because each sync must also persist the new file length.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;

use super::convert::to_u64;
use super::failure::Failure;
use super::load::latency_histogram;

/// The size of a frame with one BEGIN record, padded to 8 bytes.
const GROUP_BYTES: usize = 200;

/// The size of the preallocated file, enough for a run of a few seconds.
const FILE_BYTES: u64 = 16 << 20;

/// The median time of one write and sync.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DiskBaseline {
    /// In a zero-filled file.
    pub preallocated_ns: u64,
    /// At the end of a growing file.
    pub appending_ns: u64,
}

/// Measures each variant in `dir` for `time`, or for `writes_max` writes if that comes first.
pub(crate) fn measure(dir: &Path, time: Duration, writes_max: u64) -> Result<DiskBaseline, Failure> {
    let path = dir.join("bare-sync");
    let measured = measure_file(&path, time, writes_max).map_err(Failure::io(path.display()));
    let removed = std::fs::remove_file(&path).map_err(Failure::io(path.display()));
    let baseline = measured?;
    removed?;
    Ok(baseline)
}

fn measure_file(path: &Path, time: Duration, writes_max: u64) -> io::Result<DiskBaseline> {
    let appending = time_writes(&File::create(path)?, time, writes_max)?;
    let file = File::create(path)?;
    let zeros = vec![0; 1 << 20];
    for at in (0..FILE_BYTES).step_by(1 << 20) {
        file.write_all_at(&zeros, at)?;
    }
    file.sync_all()?;
    let preallocated = time_writes(&file, time, writes_max)?;
    Ok(DiskBaseline {
        preallocated_ns: preallocated.value_at_quantile(0.5),
        appending_ns: appending.value_at_quantile(0.5),
    })
}

fn time_writes(file: &File, time: Duration, writes_max: u64) -> io::Result<Histogram<u64>> {
    let group = [b'x'; GROUP_BYTES];
    let mut histogram = latency_histogram();
    let begun = Instant::now();
    let mut at = 0;
    while begun.elapsed() < time && histogram.len() < writes_max && at + to_u64(GROUP_BYTES) < FILE_BYTES {
        let before = Instant::now();
        file.write_all_at(&group, at)?;
        file.sync_data()?;
        histogram.saturating_record(u64::try_from(before.elapsed().as_nanos()).unwrap_or(u64::MAX));
        at += to_u64(GROUP_BYTES);
    }
    Ok(histogram)
}
