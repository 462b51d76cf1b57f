//! Compares the records of two logs, for `diff`.
//!
//! Frames, segments and snapshots are local to a node and are not compared.

use idem_protocol::Lsn;

use crate::exit::{Error, Exit, Result};
use crate::line::Line;
use crate::log::{Cause, Entry, Gap, Log, Part};
use crate::output::note;
use crate::source::Source;
use crate::verdict;

pub(crate) enum Comparison {
    /// The common range is identical. `longer` names the side that continues after it.
    Equal {
        from: Lsn,
        to: Lsn,
        longer: Option<&'static str>,
    },
    Different(Difference),
}

pub(crate) struct Difference {
    pub(crate) lsn: Lsn,
    /// A fixed word for scripts.
    pub(crate) reason: &'static str,
    pub(crate) message: String,
    pub(crate) exit: Exit,
}

impl Comparison {
    pub(crate) fn different(lsn: Lsn, reason: &'static str, message: String) -> Comparison {
        Comparison::Different(Difference {
            lsn,
            reason,
            message,
            exit: Exit::Differs,
        })
    }
}

/// Compares the range that both logs hold. Stops at the first difference or damage.
pub(crate) fn compare(a: &Source, b: &Source) -> Result<Comparison> {
    let from = a.first_lsn()?.max(b.first_lsn()?);
    if let (Some((a, _)), Some((b, _))) = (a.identity(), b.identity())
        && a != b
    {
        return Ok(Comparison::different(
            from,
            "cluster",
            format!("A belongs to cluster {a}, B to cluster {b}"),
        ));
    }
    let (mut log_a, mut log_b) = (Log::open(a, from..Lsn::MAX)?, Log::open(b, from..Lsn::MAX)?);
    let mut to = from;
    let longer = loop {
        let (next_a, next_b) = (log_a.next_record()?, log_b.next_record()?);
        if to == from && a.first_lsn()?.max(b.first_lsn()?) > from {
            return Err(Error::Overtaken);
        }
        for (source, next) in [(a, &next_a), (b, &next_b)] {
            if let Some(Err(gap)) = next
                && let Some(damage) = damage(source, gap)?
            {
                return Ok(Comparison::Different(damage));
            }
        }
        match (next_a.and_then(Result::ok), next_b.and_then(Result::ok)) {
            (Some(a), Some(b)) if a.epoch != b.epoch => {
                return Ok(Comparison::different(
                    to,
                    "epoch",
                    format!(
                        "the first log is in epoch {}, the second in epoch {}",
                        a.epoch, b.epoch
                    ),
                ));
            }
            (Some(a), Some(b)) if a.raw.bytes != b.raw.bytes => {
                let message = format!(
                    "the records differ (CRC {:08x} and {:08x})\n  A {}\n  B {}",
                    a.raw.crc,
                    b.raw.crc,
                    line(&a),
                    line(&b)
                );
                return Ok(Comparison::different(to, "record", message));
            }
            (Some(a), Some(_)) => to = a.raw.end(),
            (a, b) => break a.map(|_| "A").or(b.map(|_| "B")),
        }
    };
    if to == from {
        return Ok(Comparison::different(
            from,
            "no_common_range",
            "the logs have no lsn range in common".to_owned(),
        ));
    }
    Ok(Comparison::Equal { from, to, longer })
}

/// Returns `None` for a tail that recovery would truncate, because such a tail is not part of the log.
fn damage(source: &Source, gap: &Gap) -> Result<Option<Difference>> {
    if gap.cause == Cause::Retention {
        return Err(Error::Overtaken);
    }
    let message = format!("{}: {gap}", source.path().display());
    let exit = verdict::gap_exit(source, gap);
    if matches!(exit, Exit::TornTail | Exit::UnprovenTail) {
        note!("{message}; recovery would truncate this tail, so it is not compared");
        return Ok(None);
    }
    Ok(Some(Difference {
        lsn: gap.from,
        reason: "damage",
        message,
        exit,
    }))
}

fn line<'a>(entry: &Entry<'a>) -> Line<'a> {
    Line::new(&entry.raw, Part::new(entry.raw.db, entry.record), false)
}
