//! `walctl diff`: compares the records of two directories.
//!
//! Frames, segments and snapshots are local to a node and are not compared.

use std::path::PathBuf;

use idem_protocol::Lsn;

use crate::read::generations;
use crate::read::line::Line;
use crate::read::log::{Cause, Entry, Gap, Log, Part};
use crate::read::source::Source;
use crate::read::verdict;
use crate::terminal::exit::{Error, Exit, Result, retry_if_overtaken};
use crate::terminal::output::{Output, note, object};

const HELP: &str = "\
Records are compared byte for byte over the lsn range that both logs hold. The comparison stops at the first \
difference or damage.

The exit code is 0 if the range is equal. It is 7 for a different record, epoch or cluster, or if there is no common \
range. Damage in a log gives the exit code of walctl verify. diff does not read result files.

Example:
  walctl diff /var/lib/idemd /mnt/backup/idemd";

#[derive(Debug, clap::Args)]
#[command(after_help = HELP)]
pub(crate) struct Args {
    /// A data directory, backup or segment file.
    a: PathBuf,
    /// The one to compare it with.
    b: PathBuf,
    /// Also require both logs to end at the same lsn.
    #[arg(long)]
    exact: bool,
}

pub(crate) fn run(args: &Args, out: &mut Output) -> Result<Exit> {
    let a = Source::at(&generations::newest(&args.a)?)?;
    let b = Source::at(&generations::newest(&args.b)?)?;
    let path = |side: &str| if side == "A" { a.path() } else { b.path() }.display();
    let comparison = match retry_if_overtaken(|| compare(&a, &b))? {
        Comparison::Equal {
            to,
            longer: Some(side),
            ..
        } if args.exact => Comparison::different(to, "end", format!("only {} continues", path(side))),
        other => other,
    };
    match comparison {
        Comparison::Equal { from, to, longer } => {
            let rest = longer.map_or("both logs end there".to_owned(), |side| {
                format!("{} continues", path(side))
            });
            let json = object! { equal: true, to_lsn: to.get(), from_lsn: from.get(), longer: longer };
            out.json_or_text(&json, format_args!("equal: lsn {from} to {to}; {rest}"))?;
            Ok(Exit::Clean)
        }
        Comparison::Different(found) => {
            let lsn = found.lsn.get();
            let message = found.message;
            let json = object! { equal: false, first_lsn: lsn, reason: found.reason, message: message };
            out.json_or_text(&json, format_args!("different at lsn {lsn}: {message}"))?;
            Ok(found.exit)
        }
    }
}

enum Comparison {
    /// The common range is identical. `longer` names the side that continues after it.
    Equal {
        from: Lsn,
        to: Lsn,
        longer: Option<&'static str>,
    },
    Different(Difference),
}

struct Difference {
    lsn: Lsn,
    /// A fixed word for scripts.
    reason: &'static str,
    message: String,
    exit: Exit,
}

impl Comparison {
    fn different(lsn: Lsn, reason: &'static str, message: String) -> Comparison {
        Comparison::Different(Difference {
            lsn,
            reason,
            message,
            exit: Exit::Differs,
        })
    }
}

/// Compares the range that both logs hold. Stops at the first difference or damage.
fn compare(a: &Source, b: &Source) -> Result<Comparison> {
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
    if exit == Exit::TornTail {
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
