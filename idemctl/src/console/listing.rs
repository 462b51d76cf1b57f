//! One page of the abandoned operations, and the counts of all pages. A search also lists the running ones.
//!
//! A page begins after the [`Rank`] of the previous page's last operation, and not at an offset. The operations that are resolved
//! or abandoned meanwhile therefore move no other operation past the reader.

use std::collections::{BTreeMap, BTreeSet};

use idem_protocol::escape::unescape;
use idem_tool_client::primary::Primary;
use serde_json::{Value, json};

use super::counts::Counts;
use super::filter::Filter;
use super::states::state_word;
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

#[derive(Clone)]
struct Listing<'a> {
    filter: &'a Filter,
    after: Option<Rank<Vec<u8>>>,
    page: BTreeMap<Rank<Vec<u8>>, Operation>,
    /// The previous page, and the last operation before it. A reload or a link brings no memory of earlier pages.
    behind: BTreeSet<Rank<Vec<u8>>>,
    /// The matches on all pages, and those on earlier pages.
    total: u64,
    earlier: u64,
    prefixes: Counts,
    hosts: Counts,
    /// Only for a chosen worker. A host with many processes would otherwise fall out of the largest counts.
    processes: Counts,
}

/// `after` is empty for the first page, and otherwise the field `next` or `previous` of another page. Also returns the reason why
/// the scan lacks a shard.
pub(super) async fn page(
    primary: &mut Primary,
    filter: &Filter,
    after: &str,
) -> Result<(Value, Option<String>)> {
    let cursor =
        || parse_cursor(after).ok_or_else(|| Error::new("the page in this address is invalid; press Clear"));
    let empty = Listing {
        filter,
        after: (!after.is_empty()).then(cursor).transpose()?,
        page: BTreeMap::new(),
        behind: BTreeSet::new(),
        total: 0,
        earlier: 0,
        prefixes: Counts::default(),
        hosts: Counts::default(),
        processes: Counts::default(),
    };
    let query = Query {
        db: None,
        prefix: filter.common_prefix(),
        only_abandoned: !filter.has_search(),
        name: None,
        ages_ms: None,
        limit: PAGE_OPERATIONS,
    };
    let (listing, gap) = collect(primary, &query, &empty).await?;
    let has_more = listing.earlier + (listing.page.len() as u64) < listing.total;
    let previous = listing.behind.iter().nth_back(PAGE_OPERATIONS).map(cursor_text);
    let page = json!({
        "total": listing.total,
        "earlier": listing.earlier,
        "operations": Vec::from_iter(listing.page.values().map(row)),
        "previous": (listing.earlier > 0).then(|| previous.unwrap_or_default()),
        "next": listing.page.keys().next_back().filter(|_| has_more).map(cursor_text),
        "prefixes": listing.prefixes.json(listing.total),
        "hosts": listing.hosts.json(listing.total),
        "processes": listing.processes.json(listing.total),
    });
    Ok((page, gap))
}

impl Collector for Listing<'_> {
    fn add(&mut self, operation: Operation, _: &Query<'_>) {
        if !self.filter.selects(&operation) {
            return;
        }
        self.total += 1;
        if let Some(worker) = operation.worker() {
            self.hosts.add(worker.host.to_owned(), 1);
            if self.filter.has_worker() {
                self.processes.add(worker.to_string(), 1);
            }
        }
        // A shorter prefix than the filter's would have more operations than this count.
        let chosen = self.filter.prefix_in(&operation.key).unwrap_or_default();
        let prefix = prefix_of(&operation.key).max(chosen);
        if (1..=PREFIX_BYTES_MAX).contains(&prefix.len()) {
            self.prefixes.add(escaped(prefix), 1);
        }
        let rank = operation.rank().into_owned();
        if self.after.as_ref().is_some_and(|after| rank <= *after) {
            self.earlier += 1;
            self.behind.insert(rank);
        } else {
            self.page.insert(rank, operation);
        }
        self.trim();
    }

    fn merge(&mut self, shard: Self, _: &Query<'_>) {
        self.total += shard.total;
        self.earlier += shard.earlier;
        self.prefixes.merge(shard.prefixes);
        self.hosts.merge(shard.hosts);
        self.processes.merge(shard.processes);
        self.page.extend(shard.page);
        self.behind.extend(shard.behind);
        self.trim();
    }
}

impl Listing<'_> {
    /// Keeps only the operations next to `after`.
    fn trim(&mut self) {
        while self.page.len() > PAGE_OPERATIONS {
            self.page.pop_last();
        }
        while self.behind.len() > PAGE_OPERATIONS + 1 {
            self.behind.pop_first();
        }
    }
}

/// The row has no owner, because the operator must get that before asking the provider.
fn row(operation: &Operation) -> Value {
    json!({
        "key": escaped(&operation.key[..operation.key.len().min(KEY_BYTES_MAX)]),
        "is_truncated": operation.key.len() > KEY_BYTES_MAX,
        "db": operation.db,
        "state": state_word(operation.state()),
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
