//! A run: one load on one deployment, divided into windows. Each window records what could explain its rate.

use std::panic::resume_unwind;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::{Duration, Instant};

use rustix::time::{ClockId, clock_gettime};

use crate::disk::{self, SyncProbe};
use crate::load::{Generator, Timings};
use crate::markdown::{rounded, table, whole};
use crate::plan::{Plan, Windows};
use crate::report::Row;
use crate::statistics::{median, percentile};
use crate::systems::{Deployment, Setup, Status};
use crate::usage::{self, Totals};

const PROBE_INTERVAL: Duration = Duration::from_millis(100);

pub(crate) struct Run {
    pub(crate) windows: Vec<Window>,
    /// All windows after the warm-up, as one.
    pub(crate) total: Window,
}

/// The figures of a span of time. An operation belongs to the window in which it ends.
pub(crate) struct Window {
    pub(crate) is_warm_up: bool,
    pub(crate) start_seconds: f64,
    pub(crate) seconds: f64,
    pub(crate) operations: u64,
    pub(crate) fastest_ms: f64,
    pub(crate) median_ms: f64,
    pub(crate) p99_ms: f64,
    pub(crate) p999_ms: f64,
    pub(crate) slowest_ms: f64,
    /// The primary's CPU time per operation.
    pub(crate) cpu_us: f64,
    /// The primary's `write_bytes` per operation.
    pub(crate) written_bytes: f64,
    /// This program's CPU time, in percent of one core.
    pub(crate) generator_percent: f64,
    /// In percent of one core.
    pub(crate) stolen_percent: f64,
    pub(crate) sync_median_ms: f64,
    pub(crate) sync_max_ms: f64,
    /// The snapshots that began in the window.
    pub(crate) snapshots: u64,
    pub(crate) segments_removed: usize,
    /// This field and the next two describe the end of the window.
    pub(crate) records: u64,
    pub(crate) resident_bytes: u64,
    pub(crate) disk_bytes: u64,
}

/// The counters at a boundary between windows.
struct Sample {
    at: Duration,
    primary: Totals,
    generator_cpu: Duration,
    stolen_cpu: Duration,
    resident_bytes: u64,
    disk_bytes: u64,
    status: Status,
}

impl Sample {
    /// The CPU times are read right after the clock, because a stalled server delays its status.
    fn take(deployment: &dyn Deployment, at: Duration) -> Sample {
        let pids = deployment.pids();
        Sample {
            at,
            primary: usage::totals(&pids),
            generator_cpu: Duration::try_from(clock_gettime(ClockId::ProcessCPUTime))
                .expect("a CPU time is positive"),
            stolen_cpu: usage::stolen_cpu(),
            resident_bytes: pids.into_iter().map(usage::resident_bytes).sum(),
            disk_bytes: deployment
                .directories()
                .iter()
                .map(|dir| disk::used_bytes(dir))
                .sum(),
            status: deployment.status(),
        }
    }
}

impl Run {
    /// Runs the operations with these `numbers`. The generator and the probe of the disk get their own threads, so that
    /// neither a slow sample nor a slow sync pauses the load.
    ///
    /// The generator's connections outlive the run, because closing them would add to PostgreSQL's CPU time.
    pub(crate) fn measure(
        plan: &Plan,
        deployment: &dyn Deployment,
        generator: &mut Generator<'_>,
        numbers: impl Iterator<Item = u64> + Send,
        windows: Windows,
    ) -> Run {
        let (load, probe) = (generator.load, SyncProbe::new(&plan.root));
        let mut samples = vec![Sample::take(deployment, Duration::ZERO)];
        let ((to_sampler, sampler_end), (to_probe, probe_end)) = (channel::<()>(), channel::<()>());
        let start = Instant::now();
        let (timings, syncs) = std::thread::scope(|scope| {
            let generator = scope.spawn(move || {
                // The channels close when this thread ends, also by a panic.
                let _running = (to_sampler, to_probe);
                generator.run(numbers, start)
            });
            let prober = scope.spawn(move || {
                let mut syncs = Vec::new();
                while probe_end.recv_timeout(PROBE_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                    syncs.push((start.elapsed(), probe.time_sync()));
                }
                syncs
            });
            for index in 1..windows.count {
                let boundary = load.duration * index / windows.count;
                // A stall can outlast a window. Its boundary is then skipped, and the next window is longer.
                let Some(wait) = boundary.checked_sub(start.elapsed()) else {
                    continue;
                };
                if sampler_end.recv_timeout(wait) != Err(RecvTimeoutError::Timeout) {
                    break;
                }
                samples.push(Sample::take(deployment, start.elapsed()));
            }
            let timings = generator.join().unwrap_or_else(|panic| resume_unwind(panic));
            samples.push(Sample::take(deployment, start.elapsed()));
            (
                timings,
                prober.join().unwrap_or_else(|panic| resume_unwind(panic)),
            )
        });

        let warm_up = load.duration * windows.warm_up / windows.count;
        let window = |samples: &[Sample]| Window::new(samples, warm_up, &timings, &syncs);
        let first_counted = samples.partition_point(|sample| sample.at < warm_up);
        assert!(
            first_counted + 1 < samples.len(),
            "the run has no window after its warm-up"
        );
        Run {
            windows: samples.windows(2).map(window).collect(),
            total: window(&samples[first_counted..]),
        }
    }

    /// A remark for a run that has not met the server's periodic work, and therefore looks smoother than a long one.
    pub(crate) fn lack_of_snapshots(&self) -> Option<String> {
        (self.total.snapshots == 0).then(|| "**No snapshot began after the warm-up.**".to_owned())
    }

    /// One line of the CSV file for each window.
    pub(crate) fn rows(&self) -> Vec<Row> {
        self.windows
            .iter()
            .map(|window| window.row("operations"))
            .collect()
    }
}

impl Window {
    /// The span from the first to the last of `samples`. `syncs` has the start and the milliseconds of each bare sync.
    fn new(samples: &[Sample], warm_up: Duration, timings: &Timings, syncs: &[(Duration, f64)]) -> Window {
        let (first, last) = (&samples[0], &samples[samples.len() - 1]);
        let ended_by = |sample: &Sample| timings.ends.partition_point(|end| *end <= sample.at);
        let latencies_ms = &timings.latencies_ms[ended_by(first)..ended_by(last)];
        let syncs = syncs.iter().filter(|(at, _)| (first.at..last.at).contains(at));
        let syncs_ms = Vec::from_iter(syncs.map(|(_, ms)| *ms));
        let (seconds, operations) = ((last.at - first.at).as_secs_f64(), latencies_ms.len() as u64);
        let (cpu_us, written_bytes) = last.primary.per_operation(first.primary, operations);
        let percent = |cpu: Duration| cpu.as_secs_f64() / seconds * 100.0;
        let removed = |pair: &[Sample]| {
            pair[0]
                .status
                .segments
                .difference(&pair[1].status.segments)
                .count()
        };
        Window {
            is_warm_up: first.at < warm_up,
            start_seconds: first.at.as_secs_f64(),
            seconds,
            operations,
            fastest_ms: percentile(latencies_ms, 0.0),
            median_ms: percentile(latencies_ms, 50.0),
            p99_ms: percentile(latencies_ms, 99.0),
            p999_ms: percentile(latencies_ms, 99.9),
            slowest_ms: percentile(latencies_ms, 100.0),
            cpu_us,
            written_bytes,
            generator_percent: percent(last.generator_cpu - first.generator_cpu),
            stolen_percent: percent(last.stolen_cpu.saturating_sub(first.stolen_cpu)),
            sync_median_ms: median(&syncs_ms),
            sync_max_ms: percentile(&syncs_ms, 100.0),
            snapshots: last.status.snapshots.saturating_sub(first.status.snapshots),
            segments_removed: samples.windows(2).map(removed).sum(),
            records: last.status.records,
            resident_bytes: last.resident_bytes,
            disk_bytes: last.disk_bytes,
        }
    }

    /// Operations per second.
    pub(crate) fn rate(&self) -> f64 {
        self.operations as f64 / self.seconds
    }

    /// A line of the CSV file. `what` names the load, because a part can have several.
    pub(crate) fn row(&self, what: &str) -> Row {
        vec![
            ("load", what.to_owned()),
            ("is_warm_up", u8::from(self.is_warm_up).to_string()),
            ("start_seconds", format!("{:.2}", self.start_seconds)),
            ("seconds", format!("{:.3}", self.seconds)),
            ("operations", self.operations.to_string()),
            ("per_second", format!("{:.0}", self.rate())),
            ("median_ms", format!("{:.3}", self.median_ms)),
            ("p99_ms", format!("{:.3}", self.p99_ms)),
            ("p999_ms", format!("{:.3}", self.p999_ms)),
            ("slowest_ms", format!("{:.3}", self.slowest_ms)),
            ("cpu_us_per_operation", format!("{:.2}", self.cpu_us)),
            ("write_bytes_per_operation", format!("{:.0}", self.written_bytes)),
            ("generator_cpu_percent", format!("{:.1}", self.generator_percent)),
            ("stolen_cpu_percent", format!("{:.1}", self.stolen_percent)),
            ("sync_median_ms", format!("{:.3}", self.sync_median_ms)),
            ("sync_max_ms", format!("{:.3}", self.sync_max_ms)),
            ("snapshots_begun", self.snapshots.to_string()),
            ("segments_removed", self.segments_removed.to_string()),
            ("records", self.records.to_string()),
            ("resident_bytes", self.resident_bytes.to_string()),
            ("disk_bytes", self.disk_bytes.to_string()),
        ]
    }
}

/// A table with each set-up's worst window of all rounds, which is the one with the highest `badness`.
pub(crate) fn worst_windows(results: &[(Setup, Vec<Run>)], badness: impl Fn(&Window) -> f64) -> String {
    let rows = results.iter().filter_map(|(setup, runs)| {
        let windows = (1..)
            .zip(runs)
            .flat_map(|(round, run)| run.windows.iter().map(move |window| (round, window)));
        let (round, window): (u32, _) = windows
            .filter(|(_, window)| !window.is_warm_up && !badness(window).is_nan())
            .max_by(|(_, one), (_, other)| badness(one).total_cmp(&badness(other)))?;
        Some([
            setup.to_string(),
            round.to_string(),
            whole(window.start_seconds),
            whole(window.rate()),
            rounded(window.slowest_ms),
            rounded(window.cpu_us),
            whole(window.stolen_percent),
            rounded(window.sync_median_ms),
            rounded(window.sync_max_ms),
            window.snapshots.to_string(),
            window.segments_removed.to_string(),
        ])
    });
    let header = [
        "worst window",
        "round",
        "from second",
        "per second",
        "slowest, ms",
        "CPU, µs",
        "stolen, % of a core",
        "median sync, ms",
        "slowest sync, ms",
        "snapshots begun",
        "log segments removed",
    ];
    format!(
        "{}\nThe syncs are those of a probe that writes and syncs its own file ten times a second. A snapshot is a rewrite of \
         the AOF in Redis, and a checkpoint in PostgreSQL. Removed segments are counted only for idemd.\n",
        table(header, rows)
    )
}
