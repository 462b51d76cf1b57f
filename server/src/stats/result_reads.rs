//! Statistics about the reads of result files, and about their index.

use idem_engine::results::Catalog;
use idem_protocol::results::{Answer, Read, Stored, Value};
use std::time::Duration;

use hdrhistogram::Histogram;

use super::Page;

/// The upper bound of the histogram: one minute.
const READ_USEC_MAX: u64 = 60_000_000;

pub(crate) struct ResultReads {
    reads: u64,
    errors: u64,
    repairs: u64,
    false_hits: u64,
    usec: Histogram<u64>,
}

impl ResultReads {
    pub(super) fn new() -> ResultReads {
        ResultReads {
            reads: 0,
            errors: 0,
            repairs: 0,
            false_hits: 0,
            usec: Histogram::new_with_bounds(1, READ_USEC_MAX, 2)
                .expect("the bounds and the precision are valid"),
        }
    }

    /// Counts reads that `took` this long together, including the wait for a reader. Returns their number, and the
    /// microseconds of each.
    pub(super) fn count(
        &mut self,
        answers: &[(Read, Answer)],
        catalog: &Catalog,
        took: Duration,
    ) -> (u64, u64) {
        let is_lost =
            |item: &Stored| item.value == Value::Lost && catalog.is_visible(item.db, &item.key, item.place);
        let mut reads = 0;
        for (read, answer) in answers {
            let is_key = matches!(read, Read::Key { .. });
            // A read keeps no file, so its file can have died meanwhile.
            let is_doubtful = answer.doubts.iter().any(|id| catalog.file(*id).is_some());
            self.errors += u64::from(is_doubtful || answer.items.iter().any(is_lost));
            if is_key && answer.items.is_empty() && answer.doubts.is_empty() {
                self.false_hits += 1;
            } else if is_key {
                reads += 1;
            }
        }
        let usec = u64::try_from(took.as_micros()).unwrap_or(u64::MAX) / reads.max(1);
        self.reads += reads;
        self.usec.saturating_record_n(usec.max(1), reads);
        (reads, usec)
    }

    pub(crate) fn count_repair(&mut self) {
        self.repairs += 1;
    }

    pub(crate) fn write(&self, page: &mut Page) {
        page.field("result_reads", self.reads)
            .counter("idem_results_reads_total", "Reads of results on disk.");
        page.lazy("result_read_usec_p50", || self.usec.value_at_quantile(0.5));
        page.lazy("result_read_usec_p99", || self.usec.value_at_quantile(0.99));
        page.field("result_read_errors", self.errors).counter(
            "idem_results_read_errors_total",
            "Reads of results on disk that have failed with IOERR.",
        );
        page.field("results_repaired", self.repairs).counter(
            "idem_results_repaired_total",
            "Damaged result files that are intact again.",
        );
        page.field("index_false_hits", self.false_hits).counter(
            "idem_index_false_hits_total",
            "Lookups of absent keys that have read the disk.",
        );
    }
}
