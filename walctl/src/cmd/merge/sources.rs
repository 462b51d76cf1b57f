//! Finds the sources behind a path, and refuses those that may have served other callers.
//!
//! Two deployments can use the same keys for different operations. If staging's receipts reached production, they would replay
//! for real orders, which would never run. The servers therefore accept only the cluster ids that they know: their own, those
//! of the logs from which they were restored or repaired, and those of their present and former shards. A drill descends from
//! production, but production does not know the drill's id. The deployment id proves nothing, because a shard's drill keeps it.

use std::path::{Path, PathBuf};

use idem_cli::text::Time;
use idem_protocol::DeploymentId;
use idem_wal::storage::{Dir, Storage};

use super::history::History;
use super::left_out::LeftOut;
use super::offers::Offers;
use super::omissions::{Omission, Reason};
use super::preview::Preview;
use super::selection::Selection;
use super::server_log::ServerLog;
use super::target::{Primaries, Target};
use crate::read::generations;
use crate::terminal::exit::{Error, Exit, Result};
use crate::terminal::output::note;

/// A source before any server was asked.
pub(super) struct Opened<'a> {
    history: History,
    left_out: LeftOut<'a>,
}

/// Opens `path`, and then the backups of earlier logs that belong to it, the newest first. Returns at least one source.
pub(super) fn open<'a>(
    path: &Path,
    selection: Selection<'a>,
    omissions: &mut Vec<Omission>,
) -> Result<Vec<Opened<'a>>> {
    let paths = [vec![path.to_owned()], generations::earlier_logs(path)].concat();
    usable(
        paths.into_iter().map(|path| (Opened::at(&path, selection), path)),
        omissions,
    )
}

/// Reads the sources, and prints what each one offers. Returns at least one.
pub(super) fn preview<'a>(
    opened: Vec<Opened<'a>>,
    selection: Selection<'a>,
    target: &mut Target,
    omissions: &mut Vec<Omission>,
) -> Result<Vec<Preview<'a>>> {
    let previews = opened.into_iter().map(|source| {
        let path = source.history.newest().source.path().to_owned();
        (source.preview(selection, target).inspect(Preview::print), path)
    });
    usable(previews, omissions)
}

/// One broken backup must not keep the records of the others from the servers, so it only adds to `omissions`. Fails if all do.
fn usable<T>(
    sources: impl Iterator<Item = (Result<T>, PathBuf)>,
    omissions: &mut Vec<Omission>,
) -> Result<Vec<T>> {
    let (mut usable, mut first_error) = (Vec::new(), None);
    for (source, path) in sources {
        match source {
            Ok(source) => usable.push(source),
            Err(error) => {
                omissions.push(Omission::unreadable(format!(
                    "{} is unusable, so it is not merged: {error}",
                    path.display()
                )));
                first_error.get_or_insert(error);
            }
        }
    }
    match first_error {
        Some(error) if usable.is_empty() => Err(error),
        _ => Ok(usable),
    }
}

impl<'a> Opened<'a> {
    pub(super) fn flush_refusal(&self) -> Option<Error> {
        self.left_out.flush_refusal()
    }

    /// Fails with [`Opened::flush_refusal`], unless the source or the servers may have the flushed keys again.
    pub(super) fn refuse_missing_flush(&self, target: &mut Target) -> Result<()> {
        match self
            .flush_refusal()
            .filter(|_| !self.left_out.has_merge_after_flush())
        {
            Some(refusal)
                if self
                    .left_out
                    .is_flush_missing(target, &mut |_| Ok(()))
                    .unwrap_or(true) =>
            {
                Err(refusal)
            }
            _ => Ok(()),
        }
    }

    fn at(path: &Path, selection: Selection<'a>) -> Result<Opened<'a>> {
        let history = History::open(path)?;
        let source = &history.newest().source;
        if source.list(Dir::Diverged).is_ok_and(|names| !names.is_empty()) {
            let logs = source.describe(Dir::Diverged, "");
            // This is no omission, because an ordinary failover leaves unacknowledged records there.
            note!(
                "the logs in {logs} are not included; after a forced failover or a promotion, merge each one by itself"
            );
        }
        let left_out = match selection.no_undelete {
            true => LeftOut::default(),
            false => LeftOut::find(&history, selection)?,
        };
        Ok(Opened { history, left_out })
    }

    fn preview(self, selection: Selection<'a>, target: &mut Target) -> Result<Preview<'a>> {
        let offers = Offers::read(
            &self.history,
            selection.prefix,
            selection.undelete_since,
            target.system_time()?,
        )?;
        let mut omissions = Vec::from_iter(self.history.unusable.into_iter().map(Omission::unreadable));
        let is_asked = selection.undelete_since.is_some() || selection.no_undelete;
        if let Some(time) = offers
            .flush_time()
            .filter(|_| !is_asked && !self.left_out.has_flush())
        {
            omissions.push(Omission::new(
                Reason::DeletionLeftOut,
                format!("the flush at {} is older than this log", Time::from(time)),
                "If that flush is not undone yet, merge a backup that reaches further back, with --undelete-since. Otherwise add --no-undelete.",
            ));
        }
        Preview::make(offers, self.left_out, omissions, target)
    }
}

/// Removes the sources that neither the servers know nor `named` accepts, and adds each to `omissions`. Fails if none is left.
pub(super) fn refuse_foreign(
    sources: &mut Vec<Preview<'_>>,
    primaries: &Primaries,
    own_deployment: DeploymentId,
    named: Option<DeploymentId>,
    omissions: &mut Vec<Omission>,
) -> Result<()> {
    let has_id = |source: &Preview<'_>, id| source.offers.cluster() == id || source.offers.deployment() == id;
    if let Some(named) = named.filter(|named| !sources.iter().any(|source| has_id(source, *named))) {
        let message = format!(
            "--source-deployment {named} is the id of no source; nothing was changed. Check the path"
        );
        return Err(Error::Failed(Exit::Foreign, message));
    }
    let is_accepted = |source: &Preview<'_>| {
        let (cluster, deployment) = (source.offers.cluster(), source.offers.deployment());
        let mut infos = primaries.answering.values();
        infos.any(|info| info.descends_from(cluster) || info.knows_shard(cluster))
            || named == Some(cluster)
            || (named == Some(deployment) && deployment != own_deployment)
    };
    let refusals = Vec::from_iter(sources.extract_if(.., |source| !is_accepted(source)).map(|source| {
        format!(
            "{} is refused, because it is neither a log of these servers nor one that they were restored from",
            source.offers.source().path().display()
        )
    }));
    if sources.is_empty() {
        return Err(Error::Failed(
            Exit::Foreign,
            format!("{}; nothing was changed. {DANGER}", refusals.join("; ")),
        ));
    }
    for refusal in refusals {
        let next = format!("{DANGER}. Otherwise move it out of the backup's folder, and repeat the command.");
        omissions.push(Omission::new(Reason::Foreign, refusal, next));
    }
    Ok(())
}

const DANGER: &str = "Such a source may belong to staging or to a drill. Its results would then replay for real operations with the same keys, \
                      and those would never run. Only if it has served the same callers, follow \"A wrong volume\" in undo-a-deletion.md";
