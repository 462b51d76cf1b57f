//! `walctl repair`: mends the data directory of a stopped server, in place.
//!
//! The first way replaces single [segments](segment) and [result files](results) with exact equivalents. It loses nothing,
//! so it asks no question, and the log keeps its history. If only the end of the log then lacks a proof, the second way
//! [accepts that end](truncated_end). Only if records are known to be lost does the command begin a [new log](new_log).
//! The first way runs even then, because each mended file makes the loss smaller.

mod args;
mod new_log;
mod old_copy;
mod results;
mod segment;
mod site;
mod truncated_end;

use idem_protocol::control::PendingChange;
use idem_protocol::names::NEXT_NAME;
use idem_wal::control::CONTROL_NAME;
use idem_wal::recovery::advice::has_other_nodes;
use idem_wal::recovery::{LogReport, Verdict};

pub(crate) use self::args::Args;
use self::results::{Search, Unmended};
use self::site::Site;
use crate::read::generations;
use crate::read::marker;
use crate::read::source::Source;
use crate::read::state::{self, Target};
use crate::read::verdict;
use crate::terminal::exit::{Error, Exit, Result};
use crate::terminal::output::{Output, note, object};
use crate::write::new_directory::report;

pub(crate) fn run(args: &Args, out: &mut Output) -> Result<Exit> {
    check_kind(args)?;
    let mut site = Site::open(args)?;
    let own = site.own.clone();
    let mut report = verdict::check(&own);
    match report.verdict {
        Verdict::New => return Err(own.no_log()),
        Verdict::Foreign => return Err(verdict::refusal(&own, &report)),
        _ => {}
    }
    let backups = args.from.as_deref().map(generations::open_all).transpose()?;
    let backups = backups.unwrap_or_default();
    // A run that was killed after its commit has not printed the next steps, and the backup is that of the old log.
    let is_new_log = is_unused_new_log(&report);
    if !is_new_log {
        check_backup(&own, &backups)?;
    }
    let logs = if is_new_log { &[] } else { &backups[..] };

    let could_start = report.verdict.starts();
    let obstacles = segment::mend(&mut site, logs, &report)?;
    let has_mended_log = !site.replaced.is_empty();
    if has_mended_log && !args.dry_run {
        report = verdict::check(&own);
    }
    let is_log_usable = report.verdict.starts() || (args.dry_run && has_mended_log && obstacles.is_empty());

    let search = if args.verify {
        Search::All
    } else if could_start && !has_mended_log && !args.new_cluster && !is_new_log {
        Search::UntilFound
    } else {
        Search::Suspects
    };
    let unmended = results::mend(&mut site, &backups, &report, search)?;
    let lacks_only_proof = !args.new_cluster && truncated_end::can_accept(args, &site, &report)?;
    let is_behind = (report.verdict.starts() || lacks_only_proof) && old_copy::is_behind(&report, logs)?;
    if is_behind && logs.iter().any(old_copy::is_replica) {
        return Err(Error::failed(format!(
            "{} is an old copy or has lost its end, because its replica has later records. \
             Leave this server stopped, and run `idemctl status` with the replica's address",
            args.dir.display()
        )));
    } else if is_behind {
        note!(
            "{} is an old copy or has lost its end, because the backup has later records",
            args.dir.display()
        );
    }
    let keeps_log = !is_behind && !unmended.has_lost_keys && (is_new_log || !args.new_cluster);
    if keeps_log && lacks_only_proof {
        truncated_end::accept(args, &site, &report)?;
    }
    if keeps_log && (is_log_usable || lacks_only_proof) {
        return finish(args, &site, &report, &unmended, out);
    }

    if !is_log_usable {
        obstacles.iter().for_each(|obstacle| note!("{obstacle}"));
    }
    if has_other_nodes(&report, &args.dir) && !args.new_cluster {
        return Err(Error::failed(format!(
            "{} cannot be repaired without loss, and other nodes have its data. `idemctl status` with their addresses says \
             how to start this node empty. Only if all other nodes are lost for good, add --new-cluster",
            args.dir.display()
        )));
    }
    new_log::run(args, &site, &unmended.files, out)
}

/// Refuses the directories that another program must mend.
fn check_kind(args: &Args) -> Result<()> {
    let dir = args.dir.display();
    if marker::exists(&args.dir)? {
        return Err(Error::failed(format!(
            "{dir} is a backup; walctl restore makes a data directory from it, and walctl fetch a new backup"
        )));
    }
    if crate::read::presence::exists(&args.dir.join(NEXT_NAME).join(CONTROL_NAME))? {
        return Err(Error::failed(format!(
            "{dir} has a complete copy in next/; start the server once, so that it installs the copy"
        )));
    }
    Ok(())
}

fn check_backup(own: &Source, backups: &[Source]) -> Result<()> {
    let Some(backup) = backups.first() else {
        return Ok(());
    };
    let (cluster, _) = backup.identity().ok_or_else(|| backup.no_log())?;
    match own.identity() {
        Some((own_cluster, _)) if own_cluster != cluster => {
            let message = format!(
                "{} belongs to another cluster ({cluster}); nothing was changed. Use a backup of {} ({own_cluster})",
                backup.path().display(),
                own.path().display()
            );
            Err(Error::Failed(Exit::Foreign, message))
        }
        _ => Ok(()),
    }
}

/// Whether a restore or a repair has written this log, and no server has opened it yet.
fn is_unused_new_log(report: &LogReport) -> bool {
    let control = report.control.as_ref();
    report.verdict.starts()
        && control.is_some_and(|control| matches!(control.pending_change, PendingChange::Restore { .. }))
}

/// Reports a directory that keeps its log.
fn finish(
    args: &Args,
    site: &Site,
    report: &LogReport,
    unmended: &Unmended,
    out: &mut Output,
) -> Result<Exit> {
    let control = report.control.as_ref().expect("a usable log has a control file");
    for file in &unmended.files {
        note!(
            "results/{} is damaged, and no backup or log has an intact copy",
            file.id
        );
    }
    let has_mended = !site.replaced.is_empty() || !report.verdict.starts();
    if !has_mended && unmended.files.is_empty() {
        note!("{} needs no repair", args.dir.display());
    }
    let next = if args.dry_run && has_mended {
        "Next: repeat the command without --dry-run. It still asks before any loss.".to_owned()
    } else if !unmended.files.is_empty() {
        "Next: the server can start, but some keys get IOERR. Their operations do not run again.\n\
         Repeat the command --from another backup or node, or store the results again with idemctl replace. \
         walctl verify lists the keys."
            .to_owned()
    } else if is_unused_new_log(report) {
        let state = state::build(&site.own, Target::End)?.state;
        // The new log cannot confirm the backup's id, and a printed id would be the consent to merge any deployment.
        new_log::next_steps(args, &state, control.cluster, control.sync_replicas)
    } else if has_other_nodes(report, &args.dir) {
        "Next: start the server. Only if all other nodes are lost for good, first repeat the command with --new-cluster.".to_owned()
    } else {
        "Next: start the server. It keeps its deployment id, so its clients and its backup continue. If it has a replica, \
         then run `idemctl status` with both addresses."
            .to_owned()
    };
    let summary = object! {
        replaced: site.replaced,
        damaged_files: (!unmended.files.is_empty()).then_some(unmended.files.len()),
        old_files: site.used_folder(),
        dry_run: args.dry_run.then_some(true),
    };
    report::print(summary, &next, out)?;
    Ok(if unmended.files.is_empty() {
        Exit::Clean
    } else {
        Exit::Rot
    })
}
