//! A list of values that is cheap to fill. The metrics thread converts it for the exposition library.

use std::time::Duration;

use prometheus::proto::{Counter, Gauge, LabelPair, Metric, MetricFamily, MetricType};

use crate::stats::approximate;

/// A value of a metric. Durations are in seconds, and true is 1.
pub(super) trait Number {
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

/// One metric and its series.
pub(super) struct Family {
    name: &'static str,
    help: &'static str,
    kind: MetricType,
    label: Option<&'static str>,
    series: Vec<(String, f64)>,
}

impl Family {
    /// Sets the only value.
    pub(super) fn set(&mut self, value: impl Number) {
        self.series = vec![(String::new(), value.to_f64())];
    }

    /// Sets one value per label value. The label values must differ.
    pub(super) fn set_by(
        &mut self,
        label: &'static str,
        series: impl IntoIterator<Item = (impl ToString, impl Number)>,
    ) {
        self.label = Some(label);
        self.series = series
            .into_iter()
            .map(|(text, value)| (text.to_string(), value.to_f64()))
            .collect();
    }

    fn metric(&self, text: &str, value: f64) -> Metric {
        let mut metric = Metric::default();
        if let Some(name) = self.label {
            let mut label = LabelPair::default();
            label.set_name(name.to_owned());
            label.set_value(text.to_owned());
            metric.set_label(vec![label]);
        }
        if self.kind == MetricType::COUNTER {
            let mut counter = Counter::default();
            counter.set_value(value);
            metric.set_counter(counter);
        } else {
            let mut gauge = Gauge::default();
            gauge.set_value(value);
            metric.set_gauge(gauge);
        }
        metric
    }

    fn convert(&self) -> MetricFamily {
        let mut family = MetricFamily::default();
        family.set_name(self.name.to_owned());
        family.set_help(self.help.to_owned());
        family.set_field_type(self.kind);
        family.set_metric(
            self.series
                .iter()
                .map(|(text, value)| self.metric(text, *value))
                .collect(),
        );
        family
    }
}

/// Metrics in the order of their output.
#[derive(Default)]
pub(super) struct Page(Vec<Family>);

impl Page {
    pub(super) fn counter(&mut self, name: &'static str, help: &'static str) -> &mut Family {
        self.add(name, help, MetricType::COUNTER)
    }

    pub(super) fn gauge(&mut self, name: &'static str, help: &'static str) -> &mut Family {
        self.add(name, help, MetricType::GAUGE)
    }

    fn add(&mut self, name: &'static str, help: &'static str, kind: MetricType) -> &mut Family {
        self.0.push(Family {
            name,
            help,
            kind,
            label: None,
            series: Vec::new(),
        });
        self.0.last_mut().expect("a family was just added")
    }

    /// Omits metrics without a series, which the encoder rejects.
    pub(super) fn families(&self) -> impl Iterator<Item = MetricFamily> {
        self.0
            .iter()
            .filter(|family| !family.series.is_empty())
            .map(Family::convert)
    }
}
