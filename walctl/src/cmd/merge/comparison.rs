//! Compares the first offers of a source with what the servers have, and writes nothing.
//!
//! The offers that a merge sends first are those that the servers most likely lack, so they make the most telling sample.

use std::collections::HashSet;
use std::fmt;

use idem_client::redis::{FromRedisValue, Value};
use idem_protocol::Deadline;
use idem_protocol::idem::IdemRecord;
use idem_protocol::idem::merge::{self, Existing, Merge, Shift, Timed};

use super::connection::{Connection, bytes_of};
use super::corrections::is_correction;
use super::offers::{BATCH_BYTES_MAX, BATCH_OFFERS_MAX, Counts, Offer, Offers, each_batch_while};
use super::target::Target;
use crate::terminal::exit::Result;

/// The usual size of the sample. The preview must stay quick, because retries keep arriving.
const SAMPLE_BATCHES: usize = 8;

#[derive(Default)]
pub(super) struct Comparison {
    /// The servers lack these records, or their later deadlines.
    added: usize,
    added_bytes: usize,
    agreeing: usize,
    /// The servers have another attempt or another value.
    differing: usize,
    /// The servers have another result of the same attempt.
    corrected: usize,
    has_all_offers: bool,
    has_all_undeleted: bool,
}

impl Comparison {
    pub(super) fn make(offers: &Offers<'_>, counts: &Counts, target: &mut Target) -> Result<Comparison> {
        let mut comparison = Comparison::default();
        let (mut batches, mut compared, mut undeleted) = (0, 0, 0);
        // A key that was deleted twice has two offers.
        let mut added_keys = HashSet::new();
        each_batch_while(offers, |batch| {
            let batch = Vec::from_iter(&batch);
            let outcomes = each_existing(
                target,
                &batch,
                |offer| offer.place(),
                |offer, existing, primary| {
                    (
                        *offer,
                        predict(offer, existing, primary.shift_from(offers.clock_offset_ms())),
                    )
                },
            )?;
            for (offer, outcome) in outcomes {
                compared += 1;
                undeleted += u64::from(offer.is_undeleted);
                let Some(outcome) = outcome else {
                    comparison.corrected += 1;
                    continue;
                };
                match outcome {
                    Merge::Store if added_keys.insert((offer.db, offer.key.clone())) => {
                        comparison.added += 1;
                        comparison.added_bytes += offer.bytes();
                    }
                    Merge::Store | Merge::Unchanged => comparison.agreeing += 1,
                    Merge::Supersede | Merge::Differs => comparison.differing += 1,
                }
            }
            batches += 1;
            // An earlier merge may have undone most of the removals, and only all of them show that few are left.
            Ok(batches < SAMPLE_BATCHES || (undeleted < counts.undeleted && comparison.fits_one_batch()))
        })?;
        comparison.has_all_offers = compared == counts.results + counts.pending;
        comparison.has_all_undeleted = undeleted == counts.undeleted;
        Ok(comparison)
    }

    /// Whether the records that an undelete adds would fit one batch.
    pub(super) fn is_small_undelete(&self) -> bool {
        self.has_all_undeleted && self.fits_one_batch()
    }

    fn fits_one_batch(&self) -> bool {
        self.added == 1 || (self.added <= BATCH_OFFERS_MAX && self.added_bytes <= BATCH_BYTES_MAX)
    }
}

impl fmt::Display for Comparison {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Comparison {
            added,
            agreeing,
            differing,
            corrected,
            ..
        } = self;
        write!(f, "{added} would be added, {agreeing} agree, {differing} differ")?;
        if *corrected > 0 {
            write!(f, ", {corrected} were corrected or erased on one side")?;
        }
        if !self.has_all_offers {
            write!(
                f,
                " (a sample of the first {} records)",
                added + agreeing + differing + corrected
            )?;
        }
        Ok(())
    }
}

/// What IDEMMERGE would do with an offer. `None` for another result of the same attempt.
fn predict(offer: &Offer, existing: Existing<'_>, shift: Shift) -> Option<Merge> {
    let offered = offer.shifted(shift);
    match existing {
        _ if offer.restores_deadline(shift) && merge::prolongs(existing, offered) => Some(Merge::Store),
        Existing::Record(found) if is_correction(found.record, offered.record) => None,
        _ => Some(merge::decide(existing, offered.record)),
    }
}

/// Reads what the servers have under the key of each item, as [`Target::read_each`] does.
pub(super) fn each_existing<T, R>(
    target: &mut Target,
    items: &[T],
    place: impl Fn(&T) -> (u8, &[u8]),
    judge: impl Fn(&T, Existing<'_>, &Connection) -> R,
) -> Result<Vec<R>> {
    target.read_each(items, place, &["GET", "PEXPIRETIME"], |item, replies, primary| {
        judge(item, existing(&replies[0], &replies[1]), primary)
    })
}

/// Reads the replies to GET and PEXPIRETIME.
fn existing<'a>(value: &'a Value, deadline: &Value) -> Existing<'a> {
    match bytes_of(value).map(IdemRecord::decode_stored) {
        _ if matches!(value, Value::ServerError(_)) => Existing::Other,
        None => Existing::Nothing,
        Some(Err(_)) => Existing::Other,
        Some(Ok(record)) => {
            let deadline_ms = i64::from_redis_value_ref(deadline)
                .ok()
                .and_then(|ms| u64::try_from(ms).ok());
            Existing::Record(Timed {
                record,
                deadline: deadline_ms.map_or(Deadline::NONE, Deadline::at),
            })
        }
    }
}
