//! The figures of the sliding records, which are running and failed HTTP requests.

use idem_engine::Node;
use idem_engine::counters::IdemMetric;
use idem_protocol::escape::escape;

use crate::stats::Page;

pub(super) fn write(page: &mut Page, node: &Node) {
    let (usage, counters) = (node.keyspace().sliding_usage(), node.counters());
    page.field("idem_sliding_records", usage.records).gauge(
        "idem_sliding_records",
        "Running and failed HTTP requests, which expire once their retries have ended.",
    );
    page.field("idem_abandoned_sliding_records", node.abandoned().sliding)
        .gauge(
            "idem_abandoned_sliding_records",
            "Abandoned operations that are failed HTTP requests, and wait for a retry or for their expiry.",
        );
    page.field("idem_sliding_bytes", usage.bytes).gauge(
        "idem_sliding_bytes",
        "The memory of running and failed HTTP requests.",
    );
    page.field(
        "idem_sliding_limit_bytes",
        node.memory_limit().sliding_bytes_max(),
    )
    .gauge(
        "idem_sliding_limit_bytes",
        "The memory beyond which the name with the most sliding records is refused.",
    );
    let (largest_bytes, name) = usage
        .largest
        .map_or((0, &[][..]), |(bytes, group)| (bytes, group.name));
    // Redis drivers split a value with these two characters into further fields.
    let name = escape(name).replace(',', "\\x2c").replace('=', "\\x3d");
    page.field("idem_sliding_largest_name", name);
    page.field("idem_sliding_largest_bytes", largest_bytes);
    page.field("idem_sliding_refusals", counters.idem(IdemMetric::SlidingLimited))
        .counter(
            "idem_sliding_refusals_total",
            "New requests that the limit of the sliding records has refused.",
        );
    page.field("idem_expired_sliding_records", counters.idem_expired_sliding)
        .counter(
            "idem_expired_sliding_records_total",
            "Failed HTTP requests that have expired after their last retry.",
        );
}
