//! The figures of the key prefixes: one line of INFO for each, and metrics with the label `prefix`.

use idem_engine::counters::IdemMetric;
use idem_engine::{Node, PrefixFigures};

use crate::stats::{Metric, Page};

const OUTCOMES: [(&str, IdemMetric); 8] = [
    ("acquired", IdemMetric::Acquired),
    ("replayed", IdemMetric::Replayed),
    ("pending", IdemMetric::Pending),
    ("conflict", IdemMetric::Conflict),
    ("abandoned", IdemMetric::Abandoned),
    ("limited", IdemMetric::Limited),
    ("completed", IdemMetric::Completed),
    ("aborted", IdemMetric::Aborted),
];

pub(super) fn write(page: &mut Page, node: &Node) {
    let outcomes = Metric::counter(
        "idem_prefix_outcomes_total",
        "Replies to BEGIN, stored results and aborts.",
    );
    for (index, figures) in node.prefix_figures().enumerate() {
        let name = &figures.prefix.name;
        page.lazy(format_args!("idem_prefix{index}"), || info_line(figures));
        for (_, value, metric) in amounts(figures) {
            page.value(value).series(metric.by("prefix"), name);
        }
        for (outcome, metric) in OUTCOMES {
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
    for (outcome, metric) in OUTCOMES {
        line += &format!(",{outcome}={}", figures.activity.idem(metric));
    }
    line
}

/// The name in INFO, the value and the metric of each figure except the outcomes.
fn amounts(figures: PrefixFigures<'_>) -> [(&'static str, u64, Metric); 10] {
    [
        (
            "pending_records",
            figures.pending.operations + figures.pending.forgotten,
            Metric::gauge(
                "idem_prefix_pending_records",
                "Pending operations, including those whose record may be lost.",
            ),
        ),
        (
            "pending_operations",
            figures.pending.operations,
            Metric::gauge(
                "idem_prefix_pending_operations",
                "Pending records that count against the limit.",
            ),
        ),
        (
            "forgotten_operations",
            figures.pending.forgotten,
            Metric::gauge(
                "idem_prefix_forgotten_operations",
                "Operations whose record may be lost. They count against the limit separately.",
            ),
        ),
        (
            "pending_limit",
            figures.prefix.pending_max.unwrap_or(0),
            Metric::gauge("idem_prefix_pending_limit", "The limit in key-prefixes, or 0."),
        ),
        (
            "abandoned_records",
            figures.abandoned.count,
            Metric::gauge(
                "idem_prefix_abandoned_records",
                "Pending records whose hold has ended.",
            ),
        ),
        (
            "forgotten_records",
            figures.abandoned.forgotten,
            Metric::gauge(
                "idem_prefix_forgotten_records",
                "Operations that are abandoned because their record may be lost.",
            ),
        ),
        (
            "released_records",
            figures.memory.released,
            Metric::gauge(
                "idem_prefix_released_records",
                "Aborted operations that wait for their next attempt.",
            ),
        ),
        (
            "memory_records",
            figures.memory.records,
            Metric::gauge("idem_prefix_memory_records", "Keys of any kind in memory."),
        ),
        (
            "memory_bytes",
            figures.memory.bytes,
            Metric::gauge(
                "idem_prefix_memory_bytes",
                "The size of its keys and values in memory.",
            ),
        ),
        (
            "written_bytes",
            figures.activity.written_bytes,
            Metric::counter(
                "idem_prefix_written_bytes_total",
                "Log records that this node's clients wrote.",
            ),
        ),
    ]
}
