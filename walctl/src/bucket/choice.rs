//! Finds the folder for a restore. [`super::history`] then finds the copy in it.

use idem_cli::text::Time;
use idem_protocol::ClusterId;

use super::check_url;
use super::folder::Folder;
use super::manifest::Generation;
use super::store::Store;
use crate::terminal::exit::{Error, Result};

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
            return Err(Error::failed(message));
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
            return Err(Error::failed(format!(
                "not beginning a first log, which would run every retry again, because {}. Restore that copy. \
                 If it belongs to other callers, upload to another URL",
                describe(&store, &folder)
            )));
        }
    }
    Ok(())
}
