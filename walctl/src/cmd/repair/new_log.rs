//! The last way of a repair: a new log with everything that is readable, beside the result files of the old one.

use std::collections::BTreeSet;
use std::sync::Arc;

use idem_protocol::ClusterId;
use idem_protocol::names::RAFT_NAME;
use idem_protocol::results::ListedFile;
use idem_wal::control::CONTROL_NAME;
use idem_wal::recovery::advice::{ASK_FOR_REPLICA, shell_quote};
use idem_wal::storage::{Dir, Storage};

use super::args::Args;
use super::site::Site;
use crate::read::source::Source;
use crate::read::state::{State, Target};
use crate::terminal::exit::{Context, Error, Exit, Result};
use crate::terminal::output::{Output, confirm, note, object};
use crate::write::new_directory::report::{self, NextSteps};
use crate::write::new_directory::{Request, count_keys, fill, prepare};

/// Previews the loss, asks, and replaces the log. `damaged` are the result files without an intact copy.
pub(super) fn run(args: &Args, site: &Site, damaged: &[ListedFile], out: &mut Output) -> Result<Exit> {
    let own = &site.own;
    // The replica of a pair has the lost records, and may have been promoted, so the new log must not serve by itself.
    // Without a control file, this may be such a primary.
    let sync_replicas = own.control().map_or(1, |control| control.sync_replicas);
    let request = Request {
        target: Target::Repair,
        same_deployment: false,
        verify: false,
        sync_replicas: if args.new_cluster { 0 } else { sync_replicas },
    };
    let mut prepared = prepare(&request, own, damaged.iter().map(|file| file.id).collect())?;
    if prepared.state.history.is_empty() && prepared.state.lsn.get() == 0 {
        return Err(Error::failed(format!(
            "{} has no records, so it may be that of a witness; use the directory of a data node, or walctl restore",
            args.dir.display()
        )));
    }
    report::preview(own, &prepared);
    if !args.new_cluster {
        note!("{ASK_FOR_REPLICA}");
    }
    if args.from.is_none() && prepared.loses_keys() {
        note!("with --from BACKUP, the repair may lose nothing");
    }
    if args.from.is_some() && !args.verify {
        note!("the backup can repair no result file of a new log; --verify checks them all first");
    }
    let exit = match prepared.damage.lost_results {
        0 => Exit::Clean,
        _ => Exit::Rot,
    };
    if args.dry_run {
        if !site.replaced.is_empty() {
            note!("this preview still counts the damage that can be replaced, so the repair may lose less");
        }
        let summary = report::summary(&prepared, count_keys(&prepared)?, true, out);
        report::print(summary, "Next: repeat the command without --dry-run.", out)?;
        return Ok(exit);
    }
    site.destination.require_space(prepared.new_bytes)?;
    if !args.yes {
        confirm(if prepared.loses_keys() {
            "accept this loss"
        } else {
            "begin a new log, which may be missing the last records"
        })?;
    }

    let old = old_files(own, &prepared.plan.reused)?;
    let rebuilt_keys = site.change(old, |staged| fill(staged, &mut prepared))?;
    if let Err(error) = site.link_into_folder(&prepared.plan.reused) {
        note!("the saved old log is missing the result files that the new log has taken: {error}");
    }
    let summary = report::summary(&prepared, rebuilt_keys, false, out).and(object! {
        replaced: (!site.replaced.is_empty()).then_some(&site.replaced),
        old_files: site.used_folder(),
    });
    let next = next_steps(
        args,
        &prepared.state,
        prepared.origin.cluster,
        request.sync_replicas,
    );
    report::print(summary, &next, out)?;
    Ok(exit)
}

/// The files that belong only to the old log. Spares and the index serve the new one too.
fn old_files(own: &Source, reused: &[ListedFile]) -> Result<Vec<(Dir, String)>> {
    let reused = BTreeSet::from_iter(reused.iter().map(|file| file.id.name()));
    let mut old = Vec::new();
    for dir in [Dir::Root, Dir::Wal, Dir::Snap, Dir::Results] {
        let mut names = own.list(dir).context(own.describe(dir, ""))?;
        names.retain(|name| match dir {
            Dir::Root => name == CONTROL_NAME || name == RAFT_NAME,
            Dir::Wal => name.ends_with(".wal"),
            Dir::Snap => name.ends_with(".snap"),
            _ => !reused.contains(name) && (name.ends_with(".res") || name.ends_with(".damaged")),
        });
        old.extend(names.into_iter().map(|name| (dir, name)));
    }
    Ok(old)
}

/// `state`, `cluster` and `sync_replicas` are those of the new log.
pub(super) fn next_steps(args: &Args, state: &State, cluster: ClusterId, sync_replicas: u8) -> String {
    let shard = state.keyspace.ownership().map(Arc::as_ref);
    let backup = args.from.as_deref().map_or("BACKUP".to_owned(), shell_quote);
    let merge = format!("walctl merge {backup} --to ADDR");
    let steps = NextSteps {
        dir: &args.dir,
        cluster,
        shard,
        retains_deployment: shard.is_some(),
        waits_for_replica: sync_replicas > 0,
        merge: Some(merge),
    };
    steps.text()
}
