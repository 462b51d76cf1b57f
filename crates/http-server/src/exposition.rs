//! Prometheus's text format. Names and help texts are constants of this workspace, so only labels need escaping.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

/// The type of a metric with one number per series.
#[derive(Clone, Copy, Debug)]
pub enum Kind {
    /// A total that only grows.
    Counter,
    /// A current value.
    Gauge,
}

/// The series of one scrape. It displays as the body of `/metrics`, sorted by name.
#[derive(Default)]
pub struct Exposition(BTreeMap<String, Family>);

struct Family {
    kind: &'static str,
    help: &'static str,
    /// The text between the name and the value, and the value.
    series: Vec<(String, f64)>,
}

impl Exposition {
    /// Adds one series. Prometheus rejects duplicate series, so only the highest value of the same labels remains.
    pub fn add<'a>(
        &mut self,
        (name, help, kind): (&str, &'static str, Kind),
        labels: impl IntoIterator<Item = (&'a str, &'a str)>,
        value: f64,
    ) {
        let kind = match kind {
            Kind::Counter => "counter",
            Kind::Gauge => "gauge",
        };
        let (series, labels) = (self.series(name, help, kind), braces(labels));
        match series.binary_search_by(|(known, _)| known.cmp(&labels)) {
            Ok(at) => series[at].1 = series[at].1.max(value),
            Err(at) => series.insert(at, (labels, value)),
        }
    }

    /// Adds the buckets, the sum and the count.
    pub fn add_histogram(&mut self, name: &str, help: &'static str, histogram: &Histogram) {
        let (series, mut total) = (self.series(name, help, "histogram"), 0);
        let bounds = histogram
            .bounds
            .iter()
            .map(f64::to_string)
            .chain(["+Inf".to_owned()]);
        for (bound, count) in bounds.zip(&histogram.counts) {
            total += count.load(Relaxed);
            series.push((format!("_bucket{{le=\"{bound}\"}}"), total as f64));
        }
        series.push(("_sum".to_owned(), f64::from_bits(histogram.sum.load(Relaxed))));
        series.push(("_count".to_owned(), total as f64));
    }

    fn series(&mut self, name: &str, help: &'static str, kind: &'static str) -> &mut Vec<(String, f64)> {
        let series = Vec::new();
        let family = self.0.entry(name.to_owned());
        &mut family.or_insert(Family { kind, help, series }).series
    }
}

impl fmt::Display for Exposition {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (name, Family { kind, help, series }) in &self.0 {
            if !help.is_empty() {
                writeln!(out, "# HELP {name} {help}")?;
            }
            writeln!(out, "# TYPE {name} {kind}")?;
            for (suffix, value) in series {
                writeln!(out, "{name}{suffix} {value}")?;
            }
        }
        Ok(())
    }
}

/// `{name="value",…}`, or nothing without labels.
fn braces<'a>(labels: impl IntoIterator<Item = (&'a str, &'a str)>) -> String {
    let pairs = Vec::from_iter(labels.into_iter().map(|(name, value)| {
        let value = value
            .replace('\\', r"\\")
            .replace('"', r#"\""#)
            .replace('\n', r"\n");
        format!("{name}=\"{value}\"")
    }));
    if pairs.is_empty() {
        return String::new();
    }
    format!("{{{}}}", pairs.join(","))
}

/// Counts values in fixed buckets. An observation takes no lock, so a scrape can miss the newest one in its sum.
pub struct Histogram {
    bounds: &'static [f64],
    /// One count per bound, and one for all higher values.
    counts: Vec<AtomicU64>,
    /// The bits of an `f64`.
    sum: AtomicU64,
}

impl Histogram {
    /// `bounds` are the inclusive upper limits of the buckets, in ascending order.
    pub fn new(bounds: &'static [f64]) -> Histogram {
        Histogram {
            bounds,
            counts: (0..=bounds.len()).map(|_| AtomicU64::new(0)).collect(),
            sum: AtomicU64::new(0),
        }
    }

    /// Counts one value. Only one thread may call this method.
    pub fn observe(&self, value: f64) {
        self.counts[self.bounds.partition_point(|bound| *bound < value)].fetch_add(1, Relaxed);
        let sum = f64::from_bits(self.sum.load(Relaxed)) + value;
        self.sum.store(sum.to_bits(), Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::{Exposition, Histogram, Kind};

    #[test]
    fn the_text_has_one_line_per_series_with_its_highest_value() {
        let (mut page, histogram) = (Exposition::default(), Histogram::new(&[0.5, 10.0]));
        for (address, bytes) in [("b\\\"\n", 2.0), ("a", 1.0), ("a", 7.0), ("a", 3.0)] {
            page.add(("lag", "Lag.", Kind::Gauge), [("address", address)], bytes);
        }
        page.add(("calls_total", "", Kind::Counter), None, 3.0);
        [0.25, 0.5, 2.0, 11.0]
            .into_iter()
            .for_each(|value| histogram.observe(value));
        page.add_histogram("sync", "Syncs.", &histogram);
        let expected = r#"# TYPE calls_total counter
calls_total 3
# HELP lag Lag.
# TYPE lag gauge
lag{address="a"} 7
lag{address="b\\\"\n"} 2
# HELP sync Syncs.
# TYPE sync histogram
sync_bucket{le="0.5"} 2
sync_bucket{le="10"} 3
sync_bucket{le="+Inf"} 4
sync_sum 13.75
sync_count 4
"#;
        assert_eq!(page.to_string(), expected);
    }
}
