//! One page of the abandoned operations, and the counts of all pages.
//!
//! A page begins after the [`Rank`] of the previous page's last operation, and not at an offset. The operations that are resolved
//! or abandoned meanwhile therefore move no other operation past the reader.

use std::collections::BTreeMap;

use idem_protocol::escape::unescape;
use idem_tool_client::primary::Primary;
use serde_json::{Value, json};

use super::counts::Counts;
use crate::exit::{Error, Result};
use crate::operation::{Operation, Rank};
use crate::output::escaped;
use crate::scan::{Collector, Query, collect};

const PAGE_OPERATIONS: usize = 50;
/// The list shows this many bytes of a key.
const KEY_BYTES_MAX: usize = 4096;
const PREFIX_BYTES_MAX: usize = 200;
/// A part of a key with more digits is an id. `v1` and `s3` are names.
const NAME_DIGITS_MAX: usize = 2;

#[derive(Clone, Default)]
struct Listing<'a> {
    /// A host, or one worker as the list shows it. It is empty for all operations.
    worker: &'a str,
    after: Option<Rank<Vec<u8>>>,
    page: BTreeMap<Rank<Vec<u8>>, Operation>,
    /// The matches on all pages, and those on earlier pages.
    total: u64,
    earlier: u64,
    prefixes: Counts,
    workers: Counts,
}

/// `after` is empty for the first page, and otherwise the field `next` of the previous one.
pub(super) async fn page(primary: &mut Primary, prefix: &[u8], worker: &str, after: &str) -> Result<Value> {
    let cursor = || {
        parse_cursor(after).ok_or_else(|| Error::new("the page's position is invalid; reload the console"))
    };
    let empty = Listing {
        worker,
        after: (!after.is_empty()).then(cursor).transpose()?,
        ..Listing::default()
    };
    let query = Query {
        db: None,
        prefix,
        only_abandoned: true,
        name: None,
        ages_ms: None,
        limit: PAGE_OPERATIONS,
    };
    let (listing, gap) = collect(primary, &query, &empty).await?;
    let has_more = listing.earlier + (listing.page.len() as u64) < listing.total;
    Ok(json!({
        "total": listing.total,
        "earlier": listing.earlier,
        "gap": gap,
        "operations": Vec::from_iter(listing.page.values().map(row)),
        "next": listing.page.keys().next_back().filter(|_| has_more).map(cursor_text),
        "prefixes": listing.prefixes.json(listing.total),
        "workers": listing.workers.json(listing.total),
    }))
}

impl Collector for Listing<'_> {
    fn add(&mut self, operation: Operation, query: &Query<'_>) {
        let worker = operation.worker();
        let name = worker.map(|worker| worker.to_string());
        let matches = [Some(""), worker.map(|worker| worker.host), name.as_deref()];
        if !matches.contains(&Some(self.worker)) {
            return;
        }
        self.total += 1;
        if let Some(name) = name {
            self.workers.add(name, 1);
        }
        // A shorter prefix than the filter's would have more operations than this count.
        let prefix = prefix_of(&operation.key).max(query.prefix);
        if (1..=PREFIX_BYTES_MAX).contains(&prefix.len()) {
            self.prefixes.add(escaped(prefix), 1);
        }
        let rank = operation.rank().into_owned();
        if self.after.as_ref().is_some_and(|after| rank <= *after) {
            self.earlier += 1;
        } else {
            self.insert(rank, operation, query);
        }
    }

    fn merge(&mut self, shard: Self, query: &Query<'_>) {
        self.total += shard.total;
        self.earlier += shard.earlier;
        self.prefixes.merge(shard.prefixes);
        self.workers.merge(shard.workers);
        for (rank, operation) in shard.page {
            self.insert(rank, operation, query);
        }
    }
}

impl Listing<'_> {
    fn insert(&mut self, rank: Rank<Vec<u8>>, operation: Operation, query: &Query<'_>) {
        self.page.insert(rank, operation);
        if self.page.len() > query.limit {
            self.page.pop_last();
        }
    }
}

/// The row has no owner, because the operator must get that before asking the provider.
fn row(operation: &Operation) -> Value {
    json!({
        "key": escaped(&operation.key[..operation.key.len().min(KEY_BYTES_MAX)]),
        "is_truncated": operation.key.len() > KEY_BYTES_MAX,
        "db": operation.db,
        "worker": operation.worker().map(|worker| worker.to_string()),
        "hold_until_ms": operation.record.hold_until_ms,
        "deadline_ms": operation.record.deadline_ms,
        "created_ms": operation.record.created_ms,
        "kept": operation.is_kept(),
        "forgotten": operation.is_forgotten(),
        "sliding": operation.is_sliding(),
        "name": escaped(&operation.label.name),
        "note": escaped(&operation.label.note),
    })
}

/// A record does not say where its library's prefix ends. This takes the names before the first id, each with its colon.
fn prefix_of(key: &[u8]) -> &[u8] {
    let is_name = |part: &&[u8]| {
        let digits = part.iter().filter(|byte| byte.is_ascii_digit()).count();
        part.ends_with(b":") && !part[0].is_ascii_digit() && digits <= NAME_DIGITS_MAX
    };
    let names = key.split_inclusive(|byte| *byte == b':').take_while(is_name);
    &key[..names.map(<[u8]>::len).sum()]
}

fn cursor_text(rank: &Rank<Vec<u8>>) -> String {
    let key = escaped(&rank.key);
    format!(
        "{} {} {} {} {key}",
        rank.is_sliding, rank.runs_again_at_ms, rank.created_ms, rank.db
    )
}

fn parse_cursor(text: &str) -> Option<Rank<Vec<u8>>> {
    let mut parts = text.splitn(5, ' ');
    Some(Rank {
        is_sliding: parts.next()?.parse().ok()?,
        runs_again_at_ms: parts.next()?.parse().ok()?,
        created_ms: parts.next()?.parse().ok()?,
        db: parts.next()?.parse().ok()?,
        key: unescape(parts.next()?).ok()?,
    })
}

#[cfg(test)]
mod tests {
    use super::prefix_of;

    #[test]
    fn a_prefix_ends_before_the_first_id() {
        for (key, prefix) in [
            ("shop:refund:17", "shop:refund:"),
            ("shop:refund:", "shop:refund:"),
            ("payments:order-48213", "payments:"),
            ("order:7:mail", "order:"),
            ("shop:a3f09c21:mail", "shop:"),
            ("idem:http:v1:payments:{9ab435f9}", "idem:http:v1:payments:"),
            ("17", ""),
            ("", ""),
        ] {
            assert_eq!(prefix_of(key.as_bytes()), prefix.as_bytes(), "{key}");
        }
    }
}
