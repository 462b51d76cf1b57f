//! Converts pages of figures for the exposition library. This code runs on the metrics thread.

use std::collections::BTreeMap;

use prometheus::proto::{self, Counter, Gauge, LabelPair, MetricFamily, MetricType};

use crate::stats::{Metric, Page};

/// Groups the series by metric. Prometheus rejects duplicate series, so only the highest value of a label remains.
pub(super) fn families(page: &Page) -> impl Iterator<Item = MetricFamily> {
    let mut metrics = BTreeMap::new();
    for (metric, label, value) in page.series() {
        let (_, values) = metrics.entry(metric.name).or_insert((metric, BTreeMap::new()));
        let highest = values.entry(label).or_insert(*value);
        *highest = value.max(*highest);
    }
    metrics.into_values().map(|(metric, values)| {
        let series = values
            .into_iter()
            .map(|(text, value)| series(metric, text, value));
        let mut family = MetricFamily::default();
        family.set_name(metric.name.to_owned());
        family.set_help(metric.help.to_owned());
        family.set_field_type(metric.kind);
        family.set_metric(series.collect());
        family
    })
}

fn series(metric: &Metric, text: &str, value: f64) -> proto::Metric {
    let mut series = proto::Metric::default();
    if let Some(name) = metric.label {
        let mut label = LabelPair::default();
        label.set_name(name.to_owned());
        label.set_value(text.to_owned());
        series.set_label(vec![label]);
    }
    if metric.kind == MetricType::COUNTER {
        let mut counter = Counter::default();
        counter.set_value(value);
        series.set_counter(counter);
    } else {
        let mut gauge = Gauge::default();
        gauge.set_value(value);
        series.set_gauge(gauge);
    }
    series
}

#[cfg(test)]
mod tests {
    use super::{Metric, Page, families};

    #[test]
    fn a_repeated_label_keeps_its_highest_value() {
        let (mut page, lag) = (Page::for_metrics(), Metric::gauge("lag", "Lag.").by("address"));
        for (address, bytes) in [("a", 1_u64), ("b", 2), ("a", 7), ("a", 3)] {
            page.value(bytes).series(lag, address);
        }
        let text = prometheus::TextEncoder::new().encode_to_string(&families(&page).collect::<Vec<_>>());
        assert!(
            text.unwrap()
                .ends_with("gauge\nlag{address=\"a\"} 7\nlag{address=\"b\"} 2\n")
        );
    }
}
