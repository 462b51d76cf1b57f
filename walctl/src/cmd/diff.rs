//! `walctl diff`: compares the records of two directories.

use std::path::PathBuf;

use crate::compare::{Comparison, compare};
use crate::exit::{Exit, Result, retry_if_overtaken};
use crate::output::{Output, object};
use crate::source::Source;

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
    let (a, b) = (Source::at(&args.a)?, Source::at(&args.b)?);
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
            let (lsn, message) = (found.lsn.get(), found.message);
            let json = object! { equal: false, first_lsn: lsn, reason: found.reason, message: message };
            out.json_or_text(&json, format_args!("different at lsn {lsn}: {message}"))?;
            Ok(found.exit)
        }
    }
}
