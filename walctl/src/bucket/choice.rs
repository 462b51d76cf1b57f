//! Finds the copy for a restore: first the folder, then the history in it, and then the moment.

use std::collections::BTreeMap;

use idem_cli::text::Time;
use idem_protocol::{ClusterId, Lsn, UnixMs};

use super::check_url;
use super::folder::Folder;
use super::manifest::{CopyName, Generation, Manifest, Moment};
use super::store::Store;
use crate::read::state::Target;
use crate::terminal::exit::{Error, Exit, Result};

/// Separates the generation at the end of a URL, if it has one.
pub(super) fn split_generation(url: &str) -> (&str, Option<Generation>) {
    let (folder, last) = url.trim_end_matches('/').rsplit_once('/').unwrap_or_default();
    match Generation::of(&format!("{last}/")) {
        Some(generation) => (folder, Some(generation)),
        None => (url, None),
    }
}

/// The folder that the URL names, or the only one below it.
///
/// The newest of several folders could be that of a drill, which lacks production's operations. Only the operator knows.
pub(super) fn folder(store: &Store) -> Result<Folder<'_>> {
    let children = store.folders()?;
    let ids = Vec::from_iter(children.iter().filter(|name| name.parse::<ClusterId>().is_ok()));
    let folder = match ids[..] {
        [] => Folder::list(store, "")?,
        [only] => Folder::list(store, only)?,
        _ => {
            let mut message = format!(
                "{} has the folders of {} logs, and walctl does not choose. Each restore begins a new folder, so the newest \
                 may be that of a drill: its source then has copies from the same time. Repeat the command with one of these URLs:",
                store.url(""),
                ids.len()
            );
            let mut folders = Vec::new();
            for id in ids {
                let folder = Folder::list(store, id)?;
                folders.push((
                    folder.copies().last().map(|copy| copy.end),
                    describe(store, &folder),
                ));
            }
            folders.sort();
            message.extend(folders.iter().map(|(_, line)| format!("\n  {line}")));
            return Err(Error::usage(message));
        }
    };
    Ok(folder)
}

/// A line for the list of folders.
fn describe(store: &Store, folder: &Folder<'_>) -> String {
    let (url, copies) = (folder.url(""), folder.copies());
    let Some((first, last)) = copies.first().zip(copies.last()) else {
        return format!("{url} has no complete copy");
    };
    let control = folder.manifest(last).ok().and_then(|manifest| manifest.control());
    let origin = match control.map(|control| control.ancestors.first().copied()) {
        Some(Some(parent)) => format!("was restored from {}", store.url(&parent.to_string())),
        Some(None) => "began as a new log".to_owned(),
        None => "has an unreadable manifest".to_owned(),
    };
    let [from, to] = [first, last].map(|copy| Time::from(copy.end.time()));
    format!("{url} has copies from {from} to {to}, and {origin}")
}

/// Fails if any folder below `url` has a complete copy, or if the bucket cannot tell.
pub(crate) fn check_has_no_copy(url: &str) -> Result<()> {
    check_url(url)?;
    let store = Store::open(url)?;
    for id in store
        .folders()?
        .iter()
        .filter(|name| name.parse::<ClusterId>().is_ok())
    {
        let folder = Folder::list(&store, id)?;
        if !folder.copies().is_empty() {
            return Err(Error::usage(format!(
                "not beginning a first log, which would run every retry again, because {}. Restore that copy. \
                 If it belongs to other callers, upload to another URL",
                describe(&store, &folder)
            )));
        }
    }
    Ok(())
}

/// The copies of one history, oldest first: of the only one, or of the one that leads to the generation `wanted`.
///
/// A forced failover or a promotion keeps the cluster id, so a folder can also have the branch that was abandoned then. That
/// branch can have the later time, the higher lsn and even the higher epoch, so again only the operator knows.
pub(super) fn history(folder: &Folder<'_>, wanted: Option<&Generation>) -> Result<Vec<CopyName>> {
    let mut copies = folder.copies();
    let newest = BTreeMap::from_iter(copies.iter().map(|copy| (copy.generation.clone(), copy)));
    let mut ends = BTreeMap::new();
    for (generation, copy) in newest {
        ends.insert(generation, read(folder, copy)?);
    }
    let mut tips: Vec<(&Generation, &Manifest)> = Vec::new();
    for (generation, end) in &ends {
        let is_wanted = wanted.is_none_or(|wanted| {
            let wanted = ends.get(wanted);
            wanted.is_some_and(|wanted| end.leads_to(wanted) || wanted.leads_to(end))
        });
        if is_wanted && !tips.iter().any(|(_, tip)| end.leads_to(tip)) {
            tips.retain(|(_, tip)| !tip.leads_to(end));
            tips.push((generation, end));
        }
    }
    if tips.len() > 1 {
        let mut message = format!(
            "{} has {} histories, as after a forced failover or a promotion, and walctl does not choose. Repeat the command with \
             the URL of the one that served last:",
            folder.url(""),
            tips.len()
        );
        for (generation, tip) in tips {
            let stored_ms = folder
                .objects()
                .iter()
                .filter(|(key, _)| Generation::of(key).as_ref() == Some(generation))
                .map(|(_, object)| object.stored_ms)
                .max();
            message += &format!(
                "\n  {} ends at lsn {} ({}), and was last uploaded at {}",
                folder.url(generation.prefix()),
                tip.end.lsn,
                Time::from(tip.end.time()),
                Time::from(UnixMs::new(stored_ms.unwrap_or(0)))
            );
        }
        return Err(Error::usage(message));
    }
    copies.retain(|copy| tips.iter().any(|(_, tip)| ends[&copy.generation].leads_to(tip)));
    Ok(copies)
}

fn read(folder: &Folder<'_>, copy: &CopyName) -> Result<Manifest> {
    folder.manifest(copy).map_err(|error| match error.exit() {
        Exit::Rot => Error::Failed(
            Exit::Rot,
            format!("{error}; remove that object, and the restore takes another copy"),
        ),
        _ => error,
    })
}

/// The oldest copy that reaches `target`, so that no later object matters. Otherwise the newest copy before `target`.
pub(super) fn copy(folder: &Folder<'_>, copies: &[CopyName], target: Target) -> Result<(CopyName, Manifest)> {
    let reaches = |copy: &CopyName| match target {
        Target::End | Target::Repair => false,
        Target::Lsn(lsn) => copy.end.lsn >= lsn.get(),
        // A later copy can have more records of the same millisecond.
        Target::Time(time) => copy.end.time() > time,
    };
    let (reaching, mut earlier): (Vec<_>, Vec<_>) = copies.iter().cloned().partition(reaches);
    let mut too_late: Vec<(CopyName, Moment)> = Vec::new();
    for name in reaching {
        if too_late
            .iter()
            .any(|(other, _)| other.generation == name.generation)
        {
            continue;
        }
        let manifest = read(folder, &name)?;
        if target.includes(Lsn::new(manifest.start.lsn), manifest.start.time()) {
            return Ok((name, manifest));
        }
        too_late.push((name, manifest.start));
    }
    match (earlier.pop(), too_late.iter().map(|(_, start)| start).min()) {
        (Some(name), _) => read(folder, &name).map(|manifest| (name, manifest)),
        (None, Some(start)) => Err(Error::usage(format!(
            "{target} is before the earliest state in {}, lsn {} ({})",
            folder.url(""),
            start.lsn,
            Time::from(start.time())
        ))),
        (None, None) => Err(Error::Failed(
            Exit::Hole,
            format!(
                "{} has no complete copy; check the URL, which must be that of --upload or of a folder in it",
                folder.url("")
            ),
        )),
    }
}
