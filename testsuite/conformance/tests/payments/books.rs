//! The effects, as rows in PostgreSQL. No table has a unique index, so only idemd and the fencing token prevent a second row.

use idem_conformance::agent::now_ms;
use idem_harness::process::postgres::Session;

/// One connection to the tables.
pub(crate) struct Books(pub(crate) Session);

/// How often each effect of a payment has happened.
#[derive(Debug)]
pub(crate) struct Effects {
    /// The bank deduplicates, so only a different key is a second authorization.
    pub(crate) authorizations: u64,
    pub(crate) entries: u64,
    pub(crate) receipts: u64,
}

impl Effects {
    pub(crate) fn has_duplicate(&self) -> bool {
        self.authorizations > 1 || self.entries > 1 || self.receipts > 1
    }
}

impl Books {
    pub(crate) fn create_tables(&mut self) {
        self.0.row(
            "CREATE TABLE fences (payment int, fence bigint); \
             CREATE TABLE effects (number serial, payment int, effect text, bank_key text); SELECT 1",
        );
    }

    pub(crate) fn add_payment(&mut self, id: usize) {
        self.0
            .row(&format!("INSERT INTO fences VALUES ({id}, 0) RETURNING 1"));
    }

    pub(crate) fn authorize(&mut self, id: usize, bank_key: &str) {
        self.0.row(&format!(
            "INSERT INTO effects (payment, effect, bank_key) VALUES ({id}, 'authorize', '{bank_key}') RETURNING 1"
        ));
    }

    /// Returns the number of the new entry, or `None` if a later attempt or a resolver has raised the fence.
    pub(crate) fn post_entry(&mut self, id: usize, fence: u64) -> Option<u64> {
        let sql = format!(
            "WITH accepted AS ({}), \
             added AS (INSERT INTO effects (payment, effect) SELECT payment, 'ledger' FROM accepted RETURNING number) \
             SELECT max(number) FROM added",
            raise_fence(id, fence)
        );
        self.0.row(&sql).parse().ok()
    }

    /// Raises the fence first. That stops every earlier attempt, so the answer is final.
    ///
    /// A resolver has no token of its own. Without shards, a token is the time of its BEGIN, so the present time is above
    /// the token of each attempt whose hold has ended.
    pub(crate) fn find_entry(&mut self, id: usize) -> Option<u64> {
        let sql = format!(
            "WITH accepted AS ({}) SELECT count(*) FROM accepted",
            raise_fence(id, now_ms())
        );
        self.0.row(&sql);
        let sql = format!("SELECT min(number) FROM effects WHERE payment = {id} AND effect = 'ledger'");
        self.0.row(&sql).parse().ok()
    }

    pub(crate) fn send_receipt(&mut self, id: usize) {
        self.0.row(&format!(
            "INSERT INTO effects (payment, effect) VALUES ({id}, 'receipt') RETURNING 1"
        ));
    }

    pub(crate) fn effects(&mut self, id: usize) -> Effects {
        let row = self.0.row(&format!(
            "SELECT count(DISTINCT bank_key), count(*) FILTER (WHERE effect = 'ledger'), \
             count(*) FILTER (WHERE effect = 'receipt') FROM effects WHERE payment = {id}"
        ));
        let counts = Vec::from_iter(row.split('|').map(|count| count.parse().unwrap()));
        Effects {
            authorizations: counts[0],
            entries: counts[1],
            receipts: counts[2],
        }
    }
}

fn raise_fence(id: usize, fence: u64) -> String {
    format!("UPDATE fences SET fence = {fence} WHERE payment = {id} AND fence <= {fence} RETURNING payment")
}
