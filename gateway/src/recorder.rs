//! Keeps the counters and gauges of the `metrics` facade.
//!
//! All names and labels are constants of this workspace, so they are few.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, PoisonError};

use idem_http_server::{Exposition, Kind};
use metrics::{Counter, Gauge, Histogram, Key, KeyName, Metadata, SharedString, Unit};

type Series = Mutex<BTreeMap<Key, Arc<AtomicU64>>>;

#[derive(Clone, Default)]
pub(crate) struct Recorder {
    counters: Arc<Series>,
    /// Each value has the bits of an `f64`.
    gauges: Arc<Series>,
}

impl Recorder {
    pub(crate) fn expose(&self) -> Exposition {
        let mut page = Exposition::default();
        expose(&self.counters, Kind::Counter, |count| count as f64, &mut page);
        expose(&self.gauges, Kind::Gauge, f64::from_bits, &mut page);
        page
    }
}

fn expose(series: &Series, kind: Kind, decode: fn(u64) -> f64, page: &mut Exposition) {
    for (key, value) in series.lock().unwrap_or_else(PoisonError::into_inner).iter() {
        let labels = key.labels().map(|label| (label.key(), label.value()));
        page.add((key.name(), "", kind), labels, decode(value.load(Relaxed)));
    }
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
