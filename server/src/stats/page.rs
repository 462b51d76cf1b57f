//! A page of figures. A figure is one value with an INFO field, a metric, or both.
//!
//! ```text
//! page.field("connected_clients", clients.len()).gauge("idem_clients", "Connected clients.");
//! ```
//!
//! A page serves one reader. It neither formats nor stores the names and values that only the other reader shows.

use std::fmt::Display;
use std::time::Duration;

use idem_http_server::Kind;

/// For averages and rates: exact up to 2^53, close enough beyond.
#[allow(clippy::cast_precision_loss)]
pub(crate) fn approximate(number: u64) -> f64 {
    number as f64
}

/// A value of a metric. Durations are in seconds, and true is 1.
pub(crate) trait Number {
    fn to_f64(self) -> f64;
}

impl Number for f64 {
    fn to_f64(self) -> f64 {
        self
    }
}

impl Number for u64 {
    fn to_f64(self) -> f64 {
        approximate(self)
    }
}

impl Number for usize {
    fn to_f64(self) -> f64 {
        approximate(self as u64)
    }
}

impl Number for bool {
    fn to_f64(self) -> f64 {
        f64::from(self)
    }
}

impl Number for Duration {
    fn to_f64(self) -> f64 {
        self.as_secs_f64()
    }
}

/// The description of a metric.
#[derive(Clone, Copy)]
pub(crate) struct Metric {
    pub(crate) name: &'static str,
    pub(crate) help: &'static str,
    pub(crate) kind: Kind,
    /// The label that [`Figure::series`] sets.
    label: Option<&'static str>,
}

impl Metric {
    pub(crate) fn gauge(name: &'static str, help: &'static str) -> Metric {
        Metric {
            name,
            help,
            kind: Kind::Gauge,
            label: None,
        }
    }

    pub(crate) fn counter(name: &'static str, help: &'static str) -> Metric {
        let mut metric = Metric::gauge(name, help);
        metric.kind = Kind::Counter;
        metric
    }

    pub(crate) fn by(mut self, label: &'static str) -> Metric {
        self.label = Some(label);
        self
    }
}

/// A metric, the names and values of its labels, and its number.
pub(crate) type Series = (Metric, Vec<(&'static str, String)>, f64);

/// The figures for one reader, in the order of their declaration.
#[derive(Default)]
pub(crate) struct Page {
    is_info: bool,
    fields: Vec<(String, String)>,
    series: Vec<Series>,
}

impl Page {
    pub(crate) fn for_info() -> Page {
        Page {
            is_info: true,
            ..Page::default()
        }
    }

    pub(crate) fn for_metrics() -> Page {
        Page::default()
    }

    /// Only a page for INFO may read files or do other slow work.
    pub(crate) fn is_info(&self) -> bool {
        self.is_info
    }

    /// The names and values of the INFO fields.
    pub(crate) fn fields(&self) -> &[(String, String)] {
        &self.fields
    }

    pub(crate) fn series(&self) -> &[Series] {
        &self.series
    }

    /// A figure without an INFO field.
    pub(crate) fn value<V>(&mut self, value: V) -> Figure<'_, V> {
        Figure { page: self, value }
    }

    /// A figure with an INFO field.
    pub(crate) fn field<V: Display>(&mut self, name: impl Display, value: V) -> Figure<'_, V> {
        self.lazy(name, || &value);
        self.value(value)
    }

    /// A figure whose INFO field has another unit or format than its metric.
    pub(crate) fn field_as<V: Copy, T: Display>(
        &mut self,
        name: impl Display,
        value: V,
        show: impl FnOnce(V) -> T,
    ) -> Figure<'_, V> {
        self.lazy(name, || show(value));
        self.value(value)
    }

    /// A byte count with an INFO field and its `_human` variant.
    pub(crate) fn bytes(&mut self, name: &str, bytes: u64) -> Figure<'_, u64> {
        self.field(name, bytes);
        self.field_as(format_args!("{name}_human"), bytes, human)
    }

    /// An INFO field whose value is too costly for a metrics sample.
    pub(crate) fn lazy<T: Display>(&mut self, name: impl Display, value: impl FnOnce() -> T) {
        if self.is_info {
            self.fields.push((name.to_string(), value().to_string()));
        }
    }
}

/// A value that can also get a metric.
pub(crate) struct Figure<'a, V> {
    page: &'a mut Page,
    value: V,
}

impl<V: Number> Figure<'_, V> {
    pub(crate) fn gauge(self, name: &'static str, help: &'static str) {
        self.series(Metric::gauge(name, help), "");
    }

    pub(crate) fn counter(self, name: &'static str, help: &'static str) {
        self.series(Metric::counter(name, help), "");
    }

    /// Adds the value to a metric with a label. If a label repeats, `/metrics` shows its highest value.
    pub(crate) fn series(self, metric: Metric, label: impl Display) {
        self.labeled(metric, metric.label.map(|name| (name, label)));
    }

    /// Adds the value to a metric with any number of labels.
    pub(crate) fn labeled<L: Display>(
        self,
        metric: Metric,
        labels: impl IntoIterator<Item = (&'static str, L)>,
    ) {
        if !self.page.is_info {
            let labels = labels.into_iter().map(|(name, value)| (name, value.to_string()));
            self.page
                .series
                .push((metric, labels.collect(), self.value.to_f64()));
        }
    }
}

/// `512B`, `1.50K`, `2.00M`, `3.25G`, as Redis prints sizes.
fn human(bytes: u64) -> String {
    let units = [(1_u64 << 40, 'T'), (1 << 30, 'G'), (1 << 20, 'M'), (1 << 10, 'K')];
    match units.into_iter().find(|(size, _)| bytes >= *size) {
        // Round down, so that a size is never overstated.
        Some((size, unit)) => {
            let hundredths = u128::from(bytes) * 100 / u128::from(size);
            format!("{}.{:02}{unit}", hundredths / 100, hundredths % 100)
        }
        None => format!("{bytes}B"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_keeps_only_the_figures_of_its_reader() {
        let (mut info, mut metrics) = (Page::for_info(), Page::for_metrics());
        for page in [&mut info, &mut metrics] {
            page.field("keys", 3_u64).gauge("idem_keys", "Keys.");
        }
        metrics.lazy("os", || -> u8 { panic!("a sample computed an INFO field") });
        assert_eq!(info.fields(), [("keys".to_owned(), "3".to_owned())]);
        assert_eq!((info.series().len(), metrics.series().len()), (0, 1));
        assert!(metrics.fields().is_empty());
    }

    #[test]
    fn formats_sizes_like_redis() {
        for (bytes, text) in [
            (0, "0B"),
            (1023, "1023B"),
            (1024, "1.00K"),
            (1536, "1.50K"),
            (1 << 20, "1.00M"),
            (u64::MAX, "16777215.99T"),
        ] {
            assert_eq!(human(bytes), text);
        }
    }
}
