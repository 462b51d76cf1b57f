//! Keeps the counters and gauges of the `metrics` facade, and renders them for Prometheus.
//!
//! All names and labels are constants of this workspace, so they are few and need no escaping.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, PoisonError};

use metrics::{Counter, Gauge, Histogram, Key, KeyName, Metadata, SharedString, Unit};

type Series = Mutex<BTreeMap<Key, Arc<AtomicU64>>>;

#[derive(Clone, Default)]
pub(crate) struct Recorder {
    counters: Arc<Series>,
    /// Each value has the bits of an `f64`.
    gauges: Arc<Series>,
}

impl Recorder {
    pub(crate) fn render(&self) -> String {
        render(&self.counters, "counter", |count| count.to_string())
            + &render(&self.gauges, "gauge", |bits| f64::from_bits(bits).to_string())
    }
}

fn render(series: &Series, kind: &str, format: impl Fn(u64) -> String) -> String {
    let series = series.lock().unwrap_or_else(PoisonError::into_inner);
    let (mut text, mut name) = (String::new(), "");
    for (key, value) in series.iter() {
        if std::mem::replace(&mut name, key.name()) != name {
            text += &format!("# TYPE {name} {kind}\n");
        }
        let labels = Vec::from_iter(
            key.labels()
                .map(|label| format!("{}=\"{}\"", label.key(), label.value())),
        );
        let labels = if labels.is_empty() {
            String::new()
        } else {
            format!("{{{}}}", labels.join(","))
        };
        text += &format!("{name}{labels} {}\n", format(value.load(Relaxed)));
    }
    text
}

fn register(series: &Series, key: &Key) -> Arc<AtomicU64> {
    let mut series = series.lock().unwrap_or_else(PoisonError::into_inner);
    Arc::clone(series.entry(key.clone()).or_default())
}

impl metrics::Recorder for Recorder {
    fn describe_counter(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn describe_gauge(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn describe_histogram(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn register_counter(&self, key: &Key, _: &Metadata<'_>) -> Counter {
        Counter::from_arc(register(&self.counters, key))
    }

    fn register_gauge(&self, key: &Key, _: &Metadata<'_>) -> Gauge {
        Gauge::from_arc(register(&self.gauges, key))
    }

    fn register_histogram(&self, _: &Key, _: &Metadata<'_>) -> Histogram {
        Histogram::noop()
    }
}
