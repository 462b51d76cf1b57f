//! Well-behaved clients that measure their latency.
//!
//! Each client runs a closed loop with a new key per round: BEGIN, BEGIN (`pending`), COMPLETE, BEGIN (`completed`).
//!
//! A closed loop sends few requests during a stall, which hides the stall from the p99 (coordinated omission). As in
//! HdrHistogram, a slow reply therefore adds one sample per [`EXPECTED_INTERVAL`] of its duration. Each added sample
//! counts in the window in which it would have been sent.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use idem_protocol::resp::value::Value;

use super::cores;
use crate::process::Client;

/// Enough clients for group commits with several writers, and few enough to leave most of two cores to the server.
const BYSTANDERS: usize = 4;

/// The request interval assumed by the correction for coordinated omission.
const EXPECTED_INTERVAL: Duration = Duration::from_millis(1);

/// Fewer samples do not give a meaningful p99.
const SAMPLES_MIN: usize = 20;

/// Running clients.
#[derive(Debug)]
pub(super) struct Bystanders {
    stop: Arc<AtomicBool>,
    threads: Vec<JoinHandle<Vec<Sample>>>,
    /// In chronological order, without overlap.
    windows: Vec<Window>,
}

/// One command: when it was sent, and how long it took.
#[derive(Clone, Copy, Debug)]
struct Sample {
    sent: Instant,
    took: Duration,
}

/// A measurement interval.
#[derive(Clone, Copy, Debug)]
struct Window {
    kind: Kind,
    began: Instant,
    ended: Instant,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Baseline,
    Attacked,
}

impl Bystanders {
    /// Starts the clients. `name` is their key prefix and must be unique per server.
    pub(super) fn start(address: SocketAddr, name: &str) -> Bystanders {
        let stop = Arc::new(AtomicBool::new(false));
        let threads = (0..BYSTANDERS)
            .map(|index| {
                let client = Client::connect(address).expect("the server accepts a bystander");
                let (stop, name) = (Arc::clone(&stop), format!("{name}:{index}"));
                std::thread::spawn(move || {
                    cores::pin_to_server_cores();
                    work(client, &stop, &name)
                })
            })
            .collect();
        Bystanders {
            stop,
            threads,
            windows: Vec::new(),
        }
    }

    /// Measures a window without an attack.
    pub(super) fn baseline(&mut self, length: Duration) {
        self.window(Kind::Baseline, || std::thread::sleep(length));
    }

    /// Measures a window that lasts while `attack` runs.
    pub(super) fn attacked<T>(&mut self, attack: impl FnOnce() -> T) -> T {
        self.window(Kind::Attacked, attack)
    }

    fn window<T>(&mut self, kind: Kind, run: impl FnOnce() -> T) -> T {
        let began = Instant::now();
        let result = run();
        let ended = Instant::now();
        self.windows.push(Window { kind, began, ended });
        result
    }

    /// Stops the clients. Panics if one of them received a wrong reply or none.
    pub(super) fn stop(self) {
        self.stop.store(true, Ordering::Relaxed);
        for thread in self.threads {
            thread.join().expect("every bystander received correct replies");
        }
    }

    /// Like [`Bystanders::stop`], and returns the p99 of each window.
    pub(super) fn finish(self) -> Measurement {
        self.stop.store(true, Ordering::Relaxed);
        let mut latencies: Vec<Vec<Duration>> = vec![Vec::new(); self.windows.len()];
        for thread in self.threads {
            let samples = thread.join().expect("every bystander received correct replies");
            for (sent_at, latency) in samples.into_iter().flat_map(with_omitted_samples) {
                let after = self.windows.partition_point(|window| window.began <= sent_at);
                if let Some(index) = after.checked_sub(1)
                    && sent_at < self.windows[index].ended
                {
                    latencies[index].push(latency);
                }
            }
        }
        let p99s = |kind| {
            let windows = self.windows.iter().zip(&latencies);
            let of_kind = windows.filter(|(window, _)| window.kind == kind);
            of_kind.map(|(_, latencies)| p99(latencies)).collect::<Vec<_>>()
        };
        Measurement {
            baseline: p99s(Kind::Baseline),
            attacked: p99s(Kind::Attacked),
        }
    }
}

/// Runs one client until `stop` is set.
fn work(mut client: Client, stop: &AtomicBool, name: &str) -> Vec<Sample> {
    let mut samples = Vec::new();
    let word = |text: &str| Value::Array(vec![Value::Bulk(text.as_bytes().to_vec())]);
    let replay = Value::Array(vec![
        Value::Bulk(b"completed".to_vec()),
        Value::Bulk(b"result".to_vec()),
    ]);
    let steps: [(&[&[u8]], Value); 4] = [
        (&[b"BEGIN", b"fingerprint", b"owner", b"60000"], word("acquired")),
        (&[b"BEGIN", b"fingerprint", b"another", b"60000"], word("pending")),
        (&[b"COMPLETE", b"fingerprint", b"owner", b"result"], Value::Int(1)),
        (&[b"BEGIN", b"fingerprint", b"another", b"60000"], replay),
    ];
    for round in 0_u64.. {
        let key = format!("{name}:{round}");
        for (arguments, expected) in &steps {
            if stop.load(Ordering::Relaxed) {
                return samples;
            }
            let sent = Instant::now();
            let reply = client
                .call(&[&[b"IDEM", key.as_bytes()], *arguments].concat())
                .unwrap_or_else(|error| panic!("a bystander got no reply: {error}"));
            let took = sent.elapsed();
            assert_eq!(&reply, expected, "{key}");
            samples.push(Sample { sent, took });
        }
    }
    samples
}

/// The send time and latency of `sample`, then of each request that would have been sent while it waited.
fn with_omitted_samples(sample: Sample) -> impl Iterator<Item = (Instant, Duration)> {
    let Sample { sent, took } = sample;
    std::iter::successors(Some((sent, took)), |(sent_at, left)| {
        let left = left.checked_sub(EXPECTED_INTERVAL)?;
        (!left.is_zero()).then_some((*sent_at + EXPECTED_INTERVAL, left))
    })
}

fn p99(samples: &[Duration]) -> Duration {
    let mut sorted = samples.to_vec();
    sorted.sort_unstable();
    let index = (sorted.len() * 99 / 100).min(sorted.len().saturating_sub(1));
    // A window with almost no replies counts as the worst case.
    if sorted.len() < SAMPLES_MIN {
        return Duration::MAX;
    }
    sorted[index]
}

/// The p99 of each window.
#[derive(Clone, Debug, Default)]
pub(super) struct Measurement {
    /// Without an attack.
    pub(super) baseline: Vec<Duration>,
    /// During the attack.
    pub(super) attacked: Vec<Duration>,
}

impl Measurement {
    /// Whether the median p99 under attack is at most twice the baseline. Values up to `floor` pass as scheduler noise.
    pub(super) fn is_within_twice(&self, floor: Duration) -> bool {
        median(&self.attacked) <= median(&self.baseline).saturating_mul(2).max(floor)
    }

    /// A one-line summary.
    pub(super) fn describe(&self) -> String {
        let ms = |p99: Duration| match p99 {
            Duration::MAX => "(too few replies)".to_owned(),
            p99 => format!("{:.2}", p99.as_secs_f64() * 1e3),
        };
        let all = |windows: &[Duration]| {
            let windows: Vec<String> = windows.iter().map(|p99| ms(*p99)).collect();
            windows.join(" ")
        };
        format!(
            "p99 baseline {} ms, attacked {} ms (windows: {} | {})",
            ms(median(&self.baseline)),
            ms(median(&self.attacked)),
            all(&self.baseline),
            all(&self.attacked)
        )
    }
}

fn median(windows: &[Duration]) -> Duration {
    let mut sorted = windows.to_vec();
    sorted.sort_unstable();
    *sorted
        .get(sorted.len() / 2)
        .expect("there is at least one window")
}

#[cfg(test)]
mod tests {
    use super::{Measurement, Sample, p99, with_omitted_samples};
    use std::time::{Duration, Instant};

    fn check(baseline: &[u64], attacked: &[u64], expected: bool) {
        let durations = |all: &[u64]| all.iter().map(|ms| Duration::from_millis(*ms)).collect();
        let measured = Measurement {
            baseline: durations(baseline),
            attacked: durations(attacked),
        };
        assert_eq!(
            measured.is_within_twice(Duration::from_millis(2)),
            expected,
            "{}",
            measured.describe()
        );
    }

    #[test]
    fn medians_decide() {
        check(&[5, 5, 5], &[10, 10, 10], true);
        check(&[5, 5, 5], &[11, 11, 11], false);
        // One bad window of either kind changes nothing.
        check(&[5, 5, 90], &[11, 11, 11], false);
        check(&[5, 5, 5], &[10, 90, 9], true);
        // Below the floor.
        check(&[0, 0, 0], &[2, 2, 2], true);
        check(&[0, 0, 0], &[3, 3, 3], false);
    }

    #[test]
    fn a_stall_adds_the_omitted_samples() {
        let sent = Instant::now();
        let check = |micros: u64, expected: &[(u64, u64)]| {
            let took = Duration::from_micros(micros);
            let samples: Vec<_> = with_omitted_samples(Sample { sent, took }).collect();
            let expected: Vec<_> = expected
                .iter()
                .map(|(ms, left)| (sent + Duration::from_millis(*ms), Duration::from_micros(*left)))
                .collect();
            assert_eq!(samples, expected, "{micros}");
        };
        check(150, &[(0, 150)]);
        check(0, &[(0, 0)]);
        check(1000, &[(0, 1000)]);
        check(2500, &[(0, 2500), (1, 1500), (2, 500)]);
    }

    #[test]
    fn a_window_without_answers_is_the_worst() {
        assert_eq!(p99(&[Duration::ZERO; 5]), Duration::MAX);
        let samples: Vec<Duration> = (0..1000).map(Duration::from_millis).collect();
        assert_eq!(p99(&samples), Duration::from_millis(990));
    }
}
