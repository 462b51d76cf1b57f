//! Sends batches of offers, and acts on the replies. An offer stays in its batch until a reply has settled it.

use std::collections::BTreeSet;

use idem_cli::info::Info;
use idem_cli::text::Escaped;
use idem_client::redis::{self, Cmd, Value};
use idem_protocol::idem::merge::{Shift, Timed};

use super::audit::{Attempt, Audit, Finding};
use super::connection::{Failure, bytes_of};
use super::corrections::Corrections;
use super::offers::Offer;
use super::target::Target;
use crate::terminal::exit::{Error, Result};
use crate::terminal::output::{Output, object};

#[derive(Default)]
pub(super) struct Totals {
    pub(super) stored_results: u64,
    pub(super) stored_pending: u64,
    /// The servers knew as much, or the record expired during the merge.
    pub(super) unchanged: u64,
}

/// A primary's process and its epoch. Only within those is it certain to keep what it has acknowledged.
type Term = (Option<String>, Option<u64>);

fn term(primary: &Info) -> Term {
    (primary.run_id.clone(), primary.wal_epoch)
}

pub(super) struct Sender<'a> {
    pub(super) target: &'a mut Target,
    audit: &'a mut Audit,
    out: &'a mut Output,
    /// The results of this batch that the servers have answered with `unchanged`.
    known_results: Vec<Offer>,
    /// The primaries that have answered offers since the last [`Sender::may_have_lost_offers`].
    terms: BTreeSet<Term>,
    pub(super) totals: Totals,
    pub(super) corrections: Corrections,
}

struct Request {
    offer: Offer,
    /// The owner of the pending record that the list already names.
    supersedes: Option<Vec<u8>>,
    /// The server's reply, once it has decided.
    reply: Option<Value>,
}

impl<'a> Sender<'a> {
    pub(super) fn new(target: &'a mut Target, audit: &'a mut Audit, out: &'a mut Output) -> Sender<'a> {
        Sender {
            target,
            audit,
            out,
            known_results: Vec::new(),
            terms: BTreeSet::new(),
            totals: Totals::default(),
            corrections: Corrections::default(),
        }
    }

    pub(super) fn send(&mut self, offers: Vec<Offer>, source_offset_ms: Option<i64>) -> Result<()> {
        let mut batch = Vec::from_iter(offers.into_iter().map(|offer| Request {
            supersedes: None,
            offer,
            reply: None,
        }));
        while !batch.is_empty() {
            self.target
                .retry(|target| exchange(target, &mut batch, source_offset_ms, &mut self.terms))?;
            for request in std::mem::take(&mut batch) {
                if let Some(contested) = self.settle(request)? {
                    batch.push(contested);
                }
            }
            // This sync must precede each SUPERSEDE.
            self.audit.sync()?;
        }
        self.corrections
            .compare(&std::mem::take(&mut self.known_results), self.target);
        Ok(())
    }

    /// Whether a primary that has answered offers is gone. Its successor may run on an older disk, or may be a replica that was behind.
    pub(super) fn may_have_lost_offers(&mut self, slots: &BTreeSet<u16>) -> Result<bool> {
        let present = BTreeSet::from_iter(self.target.survey(slots)?.answering.values().map(term));
        Ok(!std::mem::take(&mut self.terms).is_subset(&present))
    }

    /// Acts on a request's reply. Returns the request if it must be sent again.
    fn settle(&mut self, mut request: Request) -> Result<Option<Request>> {
        let reply = request.reply.take().expect("each request has been answered");
        let words = Vec::from_iter(
            reply
                .as_sequence()
                .unwrap_or_default()
                .iter()
                .filter_map(bytes_of),
        );
        let Offer { db, key, .. } = &request.offer;
        let record = request.offer.record();
        let offered = Attempt::from(record);
        let finding = |found, is_replaced| Finding {
            db: *db,
            key,
            offered,
            found,
            is_replaced,
        };
        match words[..] {
            [b"stored"] if record.state.is_pending() => {
                self.totals.stored_pending += 1;
                let key = Escaped(key);
                let owner = Escaped(record.owner);
                let json = object! { stored: "pending", db: db, key: key, owner: owner };
                self.out.json_or_text(
                    &json,
                    format_args!("stored as pending: {key} (database {db}, owner {owner})"),
                )?;
            }
            [b"stored"] => self.totals.stored_results += 1,
            [b"unchanged"] if !record.state.is_pending() => {
                self.totals.unchanged += 1;
                self.known_results.push(request.offer);
            }
            [b"unchanged" | b"expired"] => self.totals.unchanged += 1,
            [b"differs"] => self.audit.add(&finding(None, false))?,
            [outcome @ (b"differs" | b"contested"), state, fingerprint, owner] => {
                let found = Attempt {
                    state,
                    fingerprint,
                    owner,
                };
                let is_contested = outcome == b"contested";
                self.audit.add(&finding(Some(found), is_contested))?;
                if is_contested {
                    request.supersedes = Some(owner.to_vec());
                    return Ok(Some(request));
                }
            }
            _ => return Err(Error::failed(format!("unexpected reply to IDEMMERGE: {reply:?}"))),
        }
        Ok(None)
    }
}

/// Sends the requests that lack a reply. Fails if any of them still does.
fn exchange(
    target: &mut Target,
    batch: &mut [Request],
    source_offset_ms: Option<i64>,
    terms: &mut BTreeSet<Term>,
) -> Result<(), Failure> {
    let unanswered = batch.iter_mut().filter(|request| request.reply.is_none());
    let groups = target.group(unanswered, |request| request.offer.place())?;
    let mut first_failure = None;
    for ((primary, db), requests) in groups {
        let connection = target.connection(&primary)?;
        let bytes_max = connection.argument_bytes_max;
        let shift = connection.shift_from(source_offset_ms);
        let commands = requests.iter().map(|request| request.command(shift, bytes_max));
        let commands: Vec<Cmd> = commands.collect::<Result<_, _>>()?;
        let replies = connection.exchange(db, commands.into_iter())?;
        terms.insert(term(connection.info()));
        for (request, reply) in requests.into_iter().zip(replies) {
            match reply {
                Value::ServerError(error) => {
                    _ = first_failure.get_or_insert_with(|| Failure::at(&primary, &error.into()))
                }
                reply => request.reply = Some(reply),
            }
        }
    }
    first_failure.map_or(Ok(()), Err)
}

impl Request {
    /// The command, with the times of the target's clock.
    ///
    /// Fails for an argument above `bytes_max`. The server would close the connection, which looks like a failover.
    fn command(&self, shift: Shift, bytes_max: Option<u64>) -> Result<Cmd, Failure> {
        let Timed { record, deadline } = self.offer.shifted(shift);
        let mut packed = Vec::new();
        record.encode(&mut packed);
        let key = &*self.offer.key;
        let bytes = packed.len().max(key.len()) as u64;
        if let Some(bytes_max) = bytes_max.filter(|max| bytes > *max) {
            return Err(Failure::Rejected(format!(
                "the record of {} needs {bytes} bytes, but the primary's proto-max-bulk-len is {bytes_max}; raise it, and run the command again",
                Escaped(key)
            )));
        }
        let mut command = redis::cmd("IDEMMERGE");
        command.arg(key).arg(deadline.to_string()).arg(packed);
        let own_owner = self.offer.restores_deadline(shift).then_some(record.owner);
        if let Some(owner) = self.supersedes.as_deref().or(own_owner) {
            command.arg("SUPERSEDE").arg(owner);
        }
        Ok(command)
    }
}
