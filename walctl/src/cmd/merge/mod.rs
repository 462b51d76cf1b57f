//! `walctl merge`: adds the IDEM records of a directory to running servers.
//!
//! After a flush, a restore or a wrong volume, the servers lack operations that have run, and a retry would run them again.
//! A backup or an old directory, the *source*, still has their records. But the servers have served since, so the source
//! cannot replace their data. A merge instead *offers* the source's records one by one, while the servers keep serving.
//!
//! # The rule
//!
//! The primary of the key decides about each offer, in the command IDEMMERGE: **a result outranks a pending record, and a
//! pending record outranks none.** A forgotten or released record counts as none; [`idem_protocol::idem::merge`] has the
//! whole table. The primary stores an offer only if it ranks above the present record, so a merge never frees a key or
//! replaces a result. A stale source therefore lets no operation run again, and an offer may arrive twice. walctl needs no
//! record of its progress: after a failover or a slot move it sends the unanswered offers again, and after a kill the
//! operator repeats the command.
//!
//! # The steps
//!
//! 1. **Fix the sources** ([`sources`], [`history`]). A backup brings the backups of earlier logs in its folder with it. walctl
//!    opens all files of each source, and notes where its log ends. The source may be a backup of the very servers, and would
//!    otherwise grow with each merged record.
//! 2. **Find the offers** ([`replay`], [`offers`]). These are each key's last record, if it is pending or completed, has a
//!    deadline or KEEP, and has not expired. Forgotten and released records stay behind, as do all keys that are not IDEM
//!    records. A DEL, a SET, an EXPIRE or a flush in the source's log hides a record too, so `--undelete-since` adds those
//!    [`removals`]. Without that flag, the merge of a flushed log would succeed and look like a repair. walctl therefore refuses
//!    a log with a flush that is not undone, unless it gets `--no-undelete`. A DEL can be intended, so it is only an omission ([`left_out`]).
//! 3. **Preview and ask** ([`preview`], [`comparison`]). A source that the servers do not know needs `--source-deployment`,
//!    because its keys may name other operations. Nothing is written before this point.
//! 4. **Raise the horizon,** on each primary that will get offers. A merge can take hours, and a retry can arrive before its
//!    record. Behind the horizon, a BEGIN with AGE then finds its operation in doubt, and does not run it. The
//!    horizon rises to the last removal that the merge undoes, unless all is readable and one batch undoes it. If no primary has
//!    the source's log up to its end, it rises at least to that end. If neither applies, it stays.
//! 5. **Send the offers** ([`sender`], [`target`]). The removed records go first, because the servers most likely lack them.
//!    Within each replay, pending records precede the results, and newer results older ones. The two clocks can differ, so [`Shift`](idem_protocol::idem::merge::Shift) moves each
//!    time only in its safe direction. If a primary has restarted or changed meanwhile, steps 4 and 5 repeat.
//! 6. **Give the verdict** ([`report`]). Each reason to believe that records can still be missing is an [*omission*](omissions), and
//!    makes the exit code 12. [`coverage`] and [`lost_writes`] have the rules. walctl asks the servers again for this, because the merge has changed
//!    what they lack, and a promotion or a DEL may have happened meanwhile.
//!
//! # Two attempts under one key
//!
//! If the server has another attempt than the source, the operation may have run twice. No merge can undo that, so the
//! operator must hear of each such key. walctl appends it to a *list* on disk ([`audit`]). Another result of the same attempt is
//! no second run, so such [`corrections`] have a list of their own.
//!
//! Usually the server replies `differs` and retains its attempt, so a repeated merge would find the key again. But an offered
//! result outranks the pending record of another owner, and replacing that record destroys the evidence. The server
//! therefore first replies `contested`, and changes nothing. walctl syncs the entry to the list, and only then repeats the
//! offer with `SUPERSEDE owner`. If yet another attempt has the key by then, the owner does not match, and that attempt is
//! listed too. The replaced worker may still run, and its COMPLETE then gets 0. An unfinished list is named after the oldest source's
//! cluster and the target's deployment, so the run after a kill continues it, if it has the same `--list-dir`.
//!
//! # What a merge cannot do
//!
//! * A caller that sends no AGE can run a missing operation until its record arrives.
//! * The source does not know what happened after its end. A result that was erased since returns. So can a pending record
//!   that was aborted since, and a resolver must then look at it again.
//! * The replays continue past damage. A lost DEL then offers a deleted result, and a lost COMPLETE its pending record, and
//!   neither lets an operation run again. But an operation without any readable record stays missing, so walctl reports each
//!   unreadable part.

mod audit;
mod comparison;
mod connection;
mod corrections;
mod coverage;
mod history;
mod items;
mod left_out;
mod lost_changes;
mod lost_writes;
mod offers;
mod omissions;
mod origin;
mod preview;
mod removals;
mod replay;
mod report;
mod selection;
mod sender;
mod server_log;
mod sources;
mod target;

use std::collections::BTreeSet;
use std::path::PathBuf;

use idem_cli::text::Time;
use idem_protocol::{DeploymentId, UnixMs};
use idem_tool_client::Tool;
use idem_tool_client::deployment::{Connection, Deployment};

use self::audit::{Audit, Listing};
use self::corrections::Corrections;
use self::offers::each_batch;
use self::omissions::Omission;
use self::preview::Preview;
use self::report::{List, Report};
use self::selection::Selection;
use self::sender::Sender;
use self::target::{Primaries, Target};
use crate::terminal::exit::{Exit, Result};
use crate::terminal::output::{Output, confirm, note};
use crate::terminal::parse;
use crate::write::output_guard;

const HELP: &str = "\
The source offers each key's last IDEM record, if it is pending or completed and has not expired. A result outranks a pending \
record, and a pending record outranks none. The servers keep serving, and recent records go first. The command shows a \
preview and asks before it writes. It can be killed and run again. Its user needs +idemmerge and +horizon, and must read INFO. \
The preview's comparison with the servers, and the check of deletions and results also need +get and +pexpiretime.

A backup brings the backups of earlier logs beside it, such as current.until-TIME. The servers accept their own log, the logs \
from which they were restored or repaired, and those of their present and former shards. Any other source may belong to \
staging or to a drill, whose results would replay for real operations, so walctl refuses it.

If the servers have another attempt of an operation, that operation may have run twice. walctl writes it to a file \
merge-TIME.jsonl, and prints it. That list also has the keys that a command such as SET has overwritten. If they have the same \
attempt with another result, that result was corrected or erased, and walctl writes the key to corrections-TIME.jsonl.

The exit code of a finished merge says whether records can still be missing:
  0   no
  11  no, and the listed operations may have run twice
  12  yes; the last line names the next step

After a promotion, a restore or a start on a wrong volume, only the lost primary's stopped directory gives 0 or 11, and only with \
--original. A merge brings back only IDEM records, so any other lost write gives 12, except a flush of operations. A source that the servers do not know gives 6, and nothing is merged.

Examples:
  walctl merge /var/lib/idemd --to 10.0.0.1:6379 --undelete-since 2026-01-31T14:05:00Z
  walctl merge /var/lib/idemd.old --to 10.0.0.1:6379 --original";

const TIMEOUT_HELP: &str = "Give up after this long without a primary, such as 90s or 5m. The default is 60s";

const WALCTL: Tool = Tool {
    name: "walctl",
    note: |text| note!("{text}"),
};

#[derive(Debug, clap::Args)]
#[command(after_help = HELP, mut_arg("timeout", |flag| flag.help(TIMEOUT_HELP)))]
pub(crate) struct Args {
    /// A data directory, a backup, or a log in diverged/.
    source: PathBuf,
    /// Any node as HOST:PORT, or several nodes separated by commas.
    #[arg(long, value_name = "ADDR", required = true, value_delimiter = ',')]
    to: Vec<String>,
    /// State that SOURCE is the directory on which the lost primary last ran, and not an older copy or an earlier primary.
    #[arg(long)]
    original: bool,
    /// Only the keys that begin with this prefix.
    #[arg(long, value_parser = parse::bytes(), allow_hyphen_values = true)]
    prefix: Option<parse::Bytes>,
    /// Also undo each DEL, EXPIRE and flush from this time on (RFC 3339 with offset, or Unix milliseconds).
    #[arg(long, value_name = "TIME", value_parser = parse::time)]
    undelete_since: Option<UnixMs>,
    /// Leave out on purpose what a DEL, an EXPIRE or a flush has removed; with --undelete-since, only before that time.
    #[arg(long)]
    no_undelete: bool,
    /// Accept the unknown source with this id. Use it only if that source has served the same callers, as a wrong volume has.
    #[arg(long, value_name = "ID")]
    source_deployment: Option<DeploymentId>,
    /// The directory for the lists of keys.
    #[arg(long, value_name = "DIR", default_value = ".")]
    list_dir: PathBuf,
    /// Print the preview and write nothing. This gives no verdict, but exits with 12 if it already finds a reason for that code.
    #[arg(long)]
    dry_run: bool,
    /// Do not ask.
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    connection: Connection,
}

pub(crate) fn run(args: &Args, out: &mut Output) -> Result<Exit> {
    let deployment = Deployment::at(&args.to.join(","), &args.connection, WALCTL)?;
    let selection = Selection {
        prefix: args.prefix.as_ref().map_or(&[][..], |prefix| &prefix.0),
        undelete_since: args.undelete_since,
        no_undelete: args.no_undelete,
        is_original: args.original,
    };
    if let Some(since) = args.undelete_since {
        note!(
            "the merge also undoes each DEL, EXPIRE and flush from {} on",
            Time::from(since)
        );
    }
    // The omissions of the sources that take no part.
    let mut skipped = Vec::new();
    let opened = sources::open(&args.source, selection, &mut skipped)?;
    // A restore to the moment before a flush needs its lsn while the servers are stopped.
    let mut target = Target::find(deployment).map_err(|error| opened[0].flush_refusal().unwrap_or(error))?;
    opened[0].refuse_missing_flush(&mut target)?;
    let mut sources = sources::preview(opened, selection, &mut target, &mut skipped)?;
    let slots = BTreeSet::from_iter(
        sources
            .iter()
            .flat_map(|source| source.counts.slots.iter().copied()),
    );
    let primaries = target.survey(&slots)?;
    sources::refuse_foreign(
        &mut sources,
        &primaries,
        target.deployment(),
        args.source_deployment,
        &mut skipped,
    )?;
    sources
        .iter()
        .try_for_each(|source| source.check_databases(&mut target))?;
    let find_omissions =
        |target: &mut Target, list: Listing<'_>, corrections: &Corrections| -> Result<Vec<Omission>> {
            let mut omissions = skipped.clone();
            for source in &sources {
                omissions.extend(source.omissions(target, list));
                if let Some(from) = coverage::lost_log_start(source, &primaries) {
                    omissions.extend(lost_writes::find(
                        &source.offers,
                        from,
                        selection,
                        corrections,
                        target,
                    ));
                }
            }
            omissions.extend(coverage::find(
                &sources,
                &primaries,
                &target.survey(&slots)?,
                selection,
            ));
            omissions.sort();
            omissions.dedup();
            Ok(omissions)
        };

    print_plan(&sources, &primaries, &target);
    if args.dry_run || !args.yes {
        let omissions = find_omissions(&mut target, &mut |_| Ok(()), &Corrections::default())?;
        for omission in &omissions {
            note!(
                "records may still be missing afterwards, for the {omission}. {}",
                omission.next
            );
        }
        if args.dry_run {
            note!("Next: repeat the command without --dry-run.");
            return Ok(if omissions.is_empty() {
                Exit::Clean
            } else {
                Exit::Incomplete
            });
        }
        confirm("merge these records")?;
    }

    let mut audit = open_list(args, &sources, &target)?;
    let mut sender = Sender::new(&mut target, &mut audit, out);
    let unreadable = loop {
        for source in &sources {
            source.raise_horizon(&primaries, sender.target)?;
        }
        let mut unreadable = Vec::new();
        for Preview { offers, .. } in &sources {
            unreadable.extend(each_batch(offers, |batch| {
                sender.send(batch, offers.clock_offset_ms())
            })?);
        }
        if !sender.may_have_lost_offers(&slots)? {
            break unreadable;
        }
        note!(
            "a primary has restarted or changed, so all records are offered again; the totals count each round"
        );
    };
    let (totals, corrections) = (sender.totals, sender.corrections);
    let mut omissions = find_omissions(&mut target, &mut |finding| audit.add(finding), &corrections)?;
    omissions.extend(unreadable.into_iter().map(Omission::unreadable));
    let (count, overwritten) = (audit.len(), audit.other_values());
    let report = Report {
        totals,
        corrections: corrections.finish(&args.list_dir, out)?.map(|path| List {
            path,
            count: corrections.len(),
        }),
        has_compared_results: corrections.is_complete(),
        skips_deletions: args.no_undelete,
        list: audit.finish(out)?.map(|path| List { path, count }),
        overwritten,
        omissions,
        source_end: sources[0].offers.end().time,
        last_operation: sources[0].offers.last_operation(),
        lost_log_end: coverage::lost_log_end(&sources, &primaries),
        is_own_log: sources
            .iter()
            .any(|source| coverage::is_only_own_log(source, &primaries)),
    };
    report.print(out)
}

fn print_plan(sources: &[Preview<'_>], primaries: &Primaries, target: &Target) {
    let addresses = String::from_iter(primaries.answering.keys().map(|address| format!("{address}, ")));
    note!("target: {addresses}deployment {}", target.deployment());
    if let Some(horizon) = sources
        .iter()
        .filter_map(|source| source.horizon(primaries))
        .max()
    {
        note!(
            "the horizon first rises to at least {}, which protects callers with created_at",
            Time::from(horizon)
        );
        note!("callers without created_at can run a missing operation until its record arrives");
    } else {
        note!("the horizon stays, so a retry can run a missing operation until its record arrives");
    }
}

fn open_list(args: &Args, sources: &[Preview<'_>], target: &Target) -> Result<Audit> {
    // A backup can begin a new log between two runs, so only the oldest source gives both the same name.
    let oldest = sources.last().expect("a source is accepted").offers.cluster();
    let name = format!("merge-{oldest}-into-{}.unfinished", target.deployment());
    let list = output_guard::check(&args.list_dir.join(name), sources[0].offers.source().path())?;
    let audit = Audit::open(list.clone())?;
    note!(
        "any key that differs is noted in {}; after an interruption, keep that file, and repeat the command with the same --list-dir",
        list.display()
    );
    Ok(audit)
}
