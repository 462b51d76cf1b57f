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
//! 1. **Fix the source** ([`history`]). walctl opens all its files, and notes where its log ends. The source may be a backup
//!    of the very servers, and would otherwise grow with each merged record.
//! 2. **Find the offers** ([`replay`], [`offers`]). These are each key's last record, if it is pending or completed, has a
//!    deadline or KEEP, and has not expired. Forgotten and released records stay behind, as do all keys that are not IDEM
//!    records. A DEL or a flush in the source's log hides a record too, so `--undelete-since` adds what those have removed.
//!    Without that flag, the merge of a flushed log would succeed and look like a repair. walctl therefore refuses a log that
//!    still has the flush, unless it gets `--no-undelete`. A DEL can be intended, so it is only an omission ([`removed`]).
//! 3. **Preview and ask** ([`preview`]). A source of another deployment needs `--source-deployment`, because its keys may
//!    name other operations. Nothing is written before this point.
//! 4. **Raise the horizon,** on each primary that will get offers. A merge can take hours, and a retry can arrive before its
//!    record. Behind the horizon, a BEGIN with AGE then finds its operation in doubt, and does not run it. The
//!    horizon rises to the last removal that the merge undoes. If none of those primaries has the source's log up to its end,
//!    it rises at least to that end. If neither applies, it stays.
//! 5. **Send the offers** ([`sender`], [`target`]). The removed records go first, because the servers most likely lack them.
//!    Within each replay, pending records precede the results, and newer results older ones. The two clocks can differ, so [`Shift`](idem_protocol::idem::merge::Shift) moves each
//!    time only in its safe direction.
//!
//! # Two attempts under one key
//!
//! If the server has another attempt than the source, the operation may have run twice. No merge can undo that, so the
//! operator must hear of each such key. walctl appends it to a *list* on disk ([`audit`]), and exits with 11.
//!
//! Usually the server replies `differs` and retains its attempt, so a repeated merge would find the key again. But an offered
//! result outranks the pending record of another owner, and replacing that record destroys the evidence. The server
//! therefore first replies `contested`, and changes nothing. walctl syncs the entry to the list, and only then repeats the
//! offer with `SUPERSEDE owner`. If yet another attempt has the key by then, the owner does not match, and that attempt is
//! listed too. The replaced worker may still run, and its COMPLETE then gets 0. An unfinished list is named after the source's
//! cluster and the target's deployment, so the run after a kill continues it, if it has the same `--list-dir`.
//!
//! # Omissions
//!
//! An operator takes exit code 0 for an all-clear, although walctl sees only its source. So each reason to believe that records
//! are still missing is an *omission*, which names the next step. The merge stores what it can, and then exits with 12.
//!
//! The least obvious one is a source that is an earlier part of the servers' own log, such as a backup that has stopped. It
//! lacks the operations after its end, and cannot show their loss. It is enough only for an undelete, and only if the primary
//! confirms that no command has destroyed an operation after that end.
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
mod connection;
mod history;
mod items;
mod offers;
mod preview;
mod removed;
mod replay;
mod sender;
mod target;

use std::path::PathBuf;

use idem_cli::ConnectArgs;
use idem_cli::text::Time;
use idem_protocol::{Address, DeploymentId, UnixMs};
use idem_wal::storage::{Dir, Storage};

use self::audit::Audit;
use self::history::History;
use self::offers::{Offers, each_batch};
use self::preview::Preview;
use self::removed::RemainingRemovals;
use self::sender::{Sender, Totals};
use self::target::Target;
use crate::read::generations;
use crate::terminal::exit::{Exit, Result};
use crate::terminal::output::{Output, confirm, note, object};
use crate::terminal::parse;
use crate::write::output_guard;

const HELP: &str = "\
The source offers each key's last IDEM record, if it is pending or completed and has not expired. A result outranks a pending \
record, and a pending record outranks none. The servers keep serving, and recent records go first. The command shows a \
preview and asks before it writes. It can be killed and run again. Its user needs +idemmerge and +horizon, and must read INFO.

If the servers have another attempt of an operation, that operation may have run twice. walctl writes it to a file \
merge-TIME.jsonl, and prints it.

Exit codes:
  0   walctl knows of no omission
  4   parts of the source are unreadable; the rest is merged
  6   the source belongs to another deployment
  11  operations may have run twice; everything readable is merged
  12  records may still be missing; the last lines name a better source or flag

Examples:
  walctl merge /var/lib/idemd --to 10.0.0.1:6379 --undelete-since 2026-01-31T14:05:00Z
  walctl merge /var/lib/idemd/diverged/3-81920 --to 10.0.0.1:6379";

#[derive(Debug, clap::Args)]
#[command(after_help = HELP)]
pub(crate) struct Args {
    /// A data directory, a backup, or a log in diverged/.
    source: PathBuf,
    /// Nodes of the server, the cluster or any shard, as HOST:PORT with commas.
    #[arg(long, value_name = "ADDR", required = true, value_delimiter = ',')]
    to: Vec<Address>,
    /// Only the keys that begin with this prefix.
    #[arg(long, value_parser = parse::bytes(), allow_hyphen_values = true)]
    prefix: Option<parse::Bytes>,
    /// Also offer what a DEL or a flush has removed from this time on (RFC 3339 with offset, or Unix milliseconds).
    #[arg(long, value_name = "TIME", value_parser = parse::time)]
    undelete_since: Option<UnixMs>,
    /// Leave out on purpose what a DEL or a flush has removed; with --undelete-since, only before that time.
    #[arg(long)]
    no_undelete: bool,
    /// Accept a source from this other deployment, such as the one before a restore.
    #[arg(long, value_name = "ID")]
    source_deployment: Option<DeploymentId>,
    /// The directory for the list of operations that may have run twice.
    #[arg(long, value_name = "DIR", default_value = ".")]
    list_dir: PathBuf,
    /// Print the preview and write nothing.
    #[arg(long)]
    dry_run: bool,
    /// Do not ask.
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    connect: ConnectArgs,
}

pub(crate) fn run(args: &Args, out: &mut Output) -> Result<Exit> {
    let history = History::open(&args.source)?;
    let prefix = args.prefix.as_ref().map_or(&[][..], |prefix| &prefix.0);
    let mut omissions = omissions(args, &history, prefix)?;
    let mut target = Target::find(&args.to, &args.connect)?;
    let offers = Offers::read(&history, prefix, args.undelete_since, target.system_time()?)?;
    if let Some(time) = offers
        .flush_time()
        .filter(|_| args.undelete_since.is_none() && !args.no_undelete)
    {
        omissions.push(format!(
            "the flush at {} is older than this log; if it is not undone yet, only a backup can undo it",
            Time::from(time)
        ));
    }
    let preview = Preview::make(&offers, &mut target, args.undelete_since, args.source_deployment)?;
    omissions.extend_from_slice(&preview.omissions);
    omissions.iter().for_each(|omission| note!("{omission}"));
    preview.print(&offers, &target);
    if args.dry_run {
        note!("Next: repeat the command without --dry-run.");
        return Ok(exit(false, !offers.unreadable().is_empty(), &omissions));
    }
    if !args.yes {
        confirm("merge these records")?;
    }

    let name = format!(
        "merge-{}-into-{}.unfinished",
        offers.cluster(),
        target.deployment()
    );
    let list = output_guard::check(&args.list_dir.join(name), &args.source)?;
    let mut audit = Audit::open(list.clone())?;
    note!(
        "the list begins in {}; after an interruption, keep that file, and repeat the command with the same --list-dir",
        list.display()
    );
    preview.raise_horizon(&offers, &mut target)?;
    let mut sender = Sender::new(&mut target, &mut audit, offers.clock_offset_ms(), out);
    let unreadable = each_batch(offers, |batch| sender.send(batch))?;
    let totals = sender.totals;
    report(&totals, audit, &unreadable, &omissions, out)
}

/// The records near the source that the operator may expect the merge to bring back, although it will not.
fn omissions(args: &Args, history: &History, prefix: &[u8]) -> Result<Vec<String>> {
    let source = &history.newest().source;
    let mut omissions = generations::earlier_logs(source);
    omissions.extend_from_slice(&history.unusable);
    if source.list(Dir::Diverged).is_ok_and(|names| !names.is_empty()) {
        let logs = source.describe(Dir::Diverged, "");
        // This is no omission, because an ordinary failover leaves unacknowledged records there.
        note!(
            "the logs in {logs} are not included; after a forced failover or a promotion, merge each one by itself"
        );
    }
    if !args.no_undelete {
        let removals = RemainingRemovals::find(history, prefix, args.undelete_since)?;
        if args.undelete_since.is_none() {
            removals.refuse_flush()?;
        }
        omissions.extend(removals.warnings());
    }
    Ok(omissions)
}

fn report(
    totals: &Totals,
    audit: Audit,
    unreadable: &[String],
    omissions: &[String],
    out: &mut Output,
) -> Result<Exit> {
    let listed = audit.len();
    let list = audit.finish(out)?;
    for part in unreadable {
        out.json_or_text(&object! { unreadable: part }, format_args!("unreadable: {part}"))?;
    }
    out.print(&object! {
        stored_results: totals.stored_results,
        stored_pending: totals.stored_pending,
        unchanged: totals.unchanged,
        listed: listed,
        list: list.as_ref().map(|path| path.display().to_string()),
        unreadable_parts: unreadable.len(),
        omissions: omissions.len(),
    })?;
    out.flush()?;

    if let Some(list) = &list {
        note!(
            "Next: {listed} operations may have run twice. Check each one in {} with its provider.",
            list.display()
        );
    }
    if !unreadable.is_empty() {
        note!(
            "Next: the unreadable records are still missing, so their operations can run again. Merge another copy."
        );
    }
    if totals.stored_pending > 0 {
        note!("Next: resolve the pending operations that no worker completes; `idemctl pending` lists them.");
    }
    note!("Next: repeat any erasure of a result that came after the source had it.");
    for omission in omissions {
        note!("Next: {omission}.");
    }
    Ok(exit(list.is_some(), !unreadable.is_empty(), omissions))
}

fn exit(has_list: bool, has_unreadable: bool, omissions: &[String]) -> Exit {
    if has_list {
        Exit::MayHaveRunTwice
    } else if has_unreadable {
        Exit::Rot
    } else if !omissions.is_empty() {
        Exit::Incomplete
    } else {
        Exit::Clean
    }
}
