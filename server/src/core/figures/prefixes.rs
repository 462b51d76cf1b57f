//! The figures of the key prefixes: one line of INFO for each, and metrics with the label `prefix`.

use idem_engine::counters::IdemMetric;
use idem_engine::{Node, PrefixFigures};

use crate::stats::{Metric, Page};

/// The label of each outcome, its name in INFO, and its counter.
const OUTCOMES: [(&str, &str, IdemMetric); 8] = [
    ("acquired", "acquired", IdemMetric::Acquired),
    ("replayed", "replayed", IdemMetric::Replayed),
    ("pending", "pending", IdemMetric::Pending),
    ("conflict", "conflict", IdemMetric::Conflict),
    ("abandoned", "abandoned", IdemMetric::Abandoned),
    ("limited", "limited", IdemMetric::Limited),
    // A BEGIN that gets the reply `completed` counts as `replayed`, so that word would mislead here.
    ("stored", "completed", IdemMetric::Completed),
    ("aborted", "aborted", IdemMetric::Aborted),
];

pub(super) fn write(page: &mut Page, node: &Node) {
    let outcomes = Metric::counter(
        "idem_prefix_outcomes_total",
        "Replies to BEGIN, stored results and aborts.",
    );
    let operations = Metric::gauge(
        "idem_prefix_operations",
        "Operations without a result. The record of a forgotten one may be lost. Each state counts against the limit separately.",
    );
    for (index, figures) in node.prefix_figures().enumerate() {
        let name = &figures.prefix.name;
        page.lazy(format_args!("idem_prefix{index}"), || info_line(figures));
        for (value, metric) in amounts(figures)
            .into_iter()
            .filter_map(|(_, value, metric)| Some((value, metric?)))
        {
            page.value(value).series(metric.by("prefix"), name);
        }
        for (state, count) in [
            ("pending", figures.pending.operations),
            ("forgotten", figures.pending.forgotten),
        ] {
            page.value(count)
                .labeled(operations, [("prefix", name.as_ref()), ("state", state)]);
        }
        for (outcome, _, metric) in OUTCOMES {
            let labels = [("outcome", outcome), ("prefix", name)];
            page.value(figures.activity.idem(metric))
                .labeled(outcomes, labels);
        }
    }
}

fn info_line(figures: PrefixFigures<'_>) -> String {
    let mut line = format!("name={}", figures.prefix.name);
    for (field, value, _) in amounts(figures) {
        line += &format!(",{field}={value}");
    }
    for (_, outcome, metric) in OUTCOMES {
        line += &format!(",{outcome}={}", figures.activity.idem(metric));
    }
    line
}

/// The name in INFO and the value of each figure except the outcomes, and its metric if it has one of its own.
fn amounts(figures: PrefixFigures<'_>) -> [(&'static str, u64, Option<Metric>); 11] {
    [
        (
            "pending_records",
            figures.pending.operations + figures.pending.forgotten,
            None,
        ),
        ("pending_operations", figures.pending.operations, None),
        ("forgotten_operations", figures.pending.forgotten, None),
        (
            "pending_limit",
            figures.prefix.pending_max.unwrap_or(0),
            Some(Metric::gauge(
                "idem_prefix_pending_limit",
                "The limit in key-prefixes, or 0.",
            )),
        ),
        (
            "abandoned_records",
            figures.abandoned.count,
            Some(Metric::gauge(
                "idem_prefix_abandoned_records",
                "Pending records whose hold has ended.",
            )),
        ),
        (
            "abandoned_sliding_records",
            figures.abandoned.sliding,
            Some(Metric::gauge(
                "idem_prefix_abandoned_sliding_records",
                "Abandoned records of failed HTTP requests, which wait for a retry or for their expiry.",
            )),
        ),
        ("forgotten_records", figures.abandoned.forgotten, None),
        (
            "released_records",
            figures.memory.released,
            Some(Metric::gauge(
                "idem_prefix_released_records",
                "Aborted operations that wait for their next attempt.",
            )),
        ),
        (
            "memory_records",
            figures.memory.records,
            Some(Metric::gauge(
                "idem_prefix_memory_records",
                "Keys of any kind in memory.",
            )),
        ),
        (
            "memory_bytes",
            figures.memory.bytes,
            Some(Metric::gauge(
                "idem_prefix_memory_bytes",
                "The size of its keys and values in memory.",
            )),
        ),
        (
            "written_bytes",
            figures.activity.written_bytes,
            Some(Metric::counter(
                "idem_prefix_written_bytes_total",
                "Log records that this node's clients wrote.",
            )),
        ),
    ]
}
