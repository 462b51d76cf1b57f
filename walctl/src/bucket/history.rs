//! Finds the history for a restore in one folder, and then the copy in that history.
//!
//! A forced failover or a promotion keeps the cluster id, so a folder can also have the branch that was abandoned then. That
//! branch can have the later time, the higher lsn and even the higher epoch, so only the operator knows which one is wanted.
//!
//! The last manifest of each generation shows its branch. A lifecycle rule may have archived that manifest, and a restore must
//! not fail for a copy that it does not need. The name of a manifest is always readable, and has the end of its copy. An
//! unreadable copy therefore stays in the history, where it fails exactly the restores that choose it.

use std::collections::{BTreeMap, BTreeSet};

use idem_cli::text::Time;
use idem_protocol::{Lsn, UnixMs};

use super::folder::Folder;
use super::manifest::{CopyName, Generation, Manifest, Moment};
use crate::read::state::Target;
use crate::terminal::exit::{Error, Exit, Result};
use crate::terminal::output::note;

/// The copies of one branch of a log.
pub(super) struct History {
    /// Oldest first.
    copies: Vec<CopyName>,
    /// The last readable copy, if there is one.
    tip: Option<Manifest>,
}

impl History {
    /// The only history of the folder, or the one that leads to the generation `wanted`.
    pub(super) fn find(folder: &Folder<'_>, wanted: Option<&Generation>) -> Result<History> {
        let all = folder.copies();
        let (mut ends, mut unreadable) = (BTreeMap::new(), Vec::new());
        for (generation, last) in BTreeMap::from_iter(all.iter().map(|copy| (&copy.generation, copy))) {
            match read(folder, last) {
                Ok(manifest) => _ = ends.insert(generation, manifest),
                Err(error) if wanted == Some(generation) => return Err(error),
                Err(error) => unreadable.push((last, error)),
            }
        }
        let tip = only_tip(folder, &ends, wanted)?;
        if tip.is_none() && wanted.is_some() {
            unreadable.clear();
        }
        let leads_to_tip = |end: &Manifest| tip.is_some_and(|(_, tip)| end.leads_to(tip));
        let known = all
            .iter()
            .filter(|copy| ends.get(&copy.generation).is_some_and(leads_to_tip));
        let mut generations = BTreeSet::from_iter(known.clone().map(|copy| &copy.generation));
        for (last, error) in unreadable {
            let url = folder.url(last.generation.prefix());
            if known.clone().all(|copy| can_share_a_log(copy.end, last.end)) {
                note!(
                    "cannot check that {url}, which ends at lsn {} ({}), has the same history as the other copies: {error}",
                    last.end.lsn,
                    Time::from(last.end.time())
                );
                generations.insert(&last.generation);
            } else if let (None, Some((readable, _))) = (wanted, tip) {
                let message = format!(
                    "{url} has another history, as after a forced failover or a promotion, and is unreadable: {error}\n\
                     If that history served last, make it readable. Otherwise repeat the command with the URL {}",
                    folder.url(readable.prefix())
                );
                return Err(Error::Failed(error.exit(), message));
            }
        }
        let copies = all.iter().filter(|copy| generations.contains(&copy.generation));
        Ok(History {
            copies: copies.cloned().collect(),
            tip: tip.map(|(_, tip)| tip.clone()),
        })
    }

    /// The end of the newest copy, which may be unreadable.
    pub(super) fn end(&self) -> Option<Moment> {
        self.copies.last().map(|copy| copy.end)
    }

    /// The oldest readable copy that reaches `target`, so that no later object matters. If no copy reaches it, the newest one
    /// before it. An older copy never replaces an unreadable one, because it has fewer records.
    pub(super) fn copy(&self, folder: &Folder<'_>, target: Target) -> Result<(CopyName, Manifest)> {
        let reaches = |copy: &CopyName| match target {
            Target::End | Target::Repair => false,
            Target::Lsn(lsn) => copy.end.lsn >= lsn.get(),
            // A later copy can have more records of the same millisecond.
            Target::Time(time) => copy.end.time() > time,
        };
        let (reaching, mut earlier): (Vec<_>, Vec<_>) = self.copies.iter().cloned().partition(reaches);
        let (mut useless, mut starts, mut failure) = (BTreeSet::new(), Vec::new(), None);
        for name in reaching {
            if useless.contains(&name.generation) {
                continue;
            }
            match self.read(folder, &name) {
                Ok(manifest) if target.includes(Lsn::new(manifest.start.lsn), manifest.start.time()) => {
                    return Ok((name, manifest));
                }
                Ok(manifest) => {
                    starts.push(manifest.start);
                    useless.insert(name.generation);
                }
                Err(error) => {
                    // Damage affects one object. A refused request would repeat for hundreds of manifests.
                    if error.exit() != Exit::Rot {
                        useless.insert(name.generation);
                    }
                    failure.get_or_insert(error);
                }
            }
        }
        match (failure, earlier.pop(), starts.iter().min()) {
            (Some(error), _, _) => Err(error),
            (None, Some(name), _) => self.read(folder, &name).map(|manifest| (name, manifest)),
            (None, None, Some(start)) => Err(Error::failed(format!(
                "{target} is before the earliest state in {}, lsn {} ({})",
                folder.url(""),
                start.lsn,
                Time::from(start.time())
            ))),
            (None, None, None) => Err(Error::Failed(
                Exit::Hole,
                format!(
                    "{} has no complete copy; check the URL, which must be that of --upload or of a folder in it",
                    folder.url("")
                ),
            )),
        }
    }

    /// A generation whose last manifest is unreadable can have earlier ones that are readable, and that show another branch.
    fn read(&self, folder: &Folder<'_>, copy: &CopyName) -> Result<Manifest> {
        let manifest = read(folder, copy)?;
        match &self.tip {
            Some(tip) if !manifest.leads_to(tip) && !tip.leads_to(&manifest) => Err(Error::failed(format!(
                "{} has another history than the other copies; make its last manifest readable, and repeat the command",
                folder.url(copy.generation.prefix())
            ))),
            _ => Ok(manifest),
        }
    }
}

/// In one log, a later time never has a lower lsn.
fn can_share_a_log(one: Moment, other: Moment) -> bool {
    one.min(other).lsn <= one.max(other).lsn
}

/// The generation that no other one continues. `ends` has the last manifest of each. Fails if there are several.
fn only_tip<'a>(
    folder: &Folder<'_>,
    ends: &'a BTreeMap<&Generation, Manifest>,
    wanted: Option<&Generation>,
) -> Result<Option<(&'a Generation, &'a Manifest)>> {
    let mut tips: Vec<(&Generation, &Manifest)> = Vec::new();
    for (generation, end) in ends {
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
        return Err(Error::failed(message));
    }
    Ok(tips.pop())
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
