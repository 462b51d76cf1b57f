//! Removes expired copies.
//!
//! The copies of a generation share their parts, so they expire together. An uploader removes a generation only if
//!
//! 1. it has just completed a copy of its own, and the generation is not one of its backup's,
//! 2. all objects of the generation are older than the cutoff, and
//! 3. no copy of the generation is newer than its own.
//!
//! The first rule keeps the last copy. The third keeps a backup that has stayed behind, or that follows a replaced primary,
//! from removing the work of another. The cutoff counts back from the earlier of two times: when the bucket stored the own
//! copy, and when the backup was last up to date. It thus stops while a backup is stale, and one wrong clock cannot advance it.
//!
//! Manifests go first, so that no incomplete copy looks complete. The generation's other objects go last, so that the next run
//! finishes an interrupted one. A result file goes when no remaining list has it. If another uploader begins to need it at
//! that very moment, its next upload sends the file again.

use std::collections::BTreeSet;

use super::folder::Folder;
use super::manifest::{CopyName, Generation, Moment, result_name};
use crate::terminal::exit::{Error, Result};
use crate::terminal::output::note;

/// `own` has the generations of the uploader's backup, and `own_end` is the end of its newest copy.
pub(super) fn run(folder: &Folder<'_>, own: &[&Generation], own_end: Moment, cutoff_ms: u64) -> Result<()> {
    let objects = folder.objects().clone();
    let mut retained = BTreeSet::from_iter(own.iter().copied().cloned());
    for (key, object) in &objects {
        let is_newer = CopyName::parse(key).is_some_and(|copy| copy.end > own_end);
        if is_newer || object.stored_ms >= cutoff_ms {
            retained.extend(Generation::of(key));
        }
    }
    let is_expired =
        |key: &&String| Generation::of(key).is_some_and(|generation| !retained.contains(&generation));
    let (manifests, rest): (Vec<String>, Vec<String>) = objects
        .keys()
        .filter(is_expired)
        .cloned()
        .partition(|key| CopyName::parse(key).is_some());
    if manifests.is_empty() && rest.is_empty() {
        return Ok(());
    }

    let mut needed = BTreeSet::new();
    for generation in &retained {
        let prefix = generation.needs();
        let key = objects.keys().find(|key| key.starts_with(&prefix));
        let key = key.ok_or_else(|| Error::failed(format!("{}* is missing", folder.url(&prefix))))?;
        let list = folder.get_description(key)?;
        needed.extend(String::from_utf8_lossy(&list).lines().map(str::to_owned));
    }
    let results = objects.iter().filter(|(key, object)| {
        object.stored_ms < cutoff_ms && result_name(key).is_some_and(|name| !needed.contains(name))
    });

    folder.remove(&manifests)?;
    folder.remove(&Vec::from_iter(results.map(|(key, _)| key.clone())))?;
    folder.remove(&rest)?;
    note!(
        "removed {} expired copies from {}",
        manifests.len(),
        folder.url("")
    );
    Ok(())
}
