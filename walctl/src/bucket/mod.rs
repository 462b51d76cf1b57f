//! Copies of a backup in object storage: `fetch --upload` writes them, and `restore URL` reads them.
//!
//! # The layout
//!
//! A backup never changes a byte that it has written. Its snapshot and its result files date from its first copy, and its
//! log only grows, until a renewal begins the next [generation](crate::read::generations). A *copy* is the state of one
//! generation at one moment. It consists of *parts*, which are ranges of files, and shares them with the earlier copies.
//!
//! ```text
//! URL/<cluster id>/                                      a folder
//!     results/<file>.<offset>                            parts of result files, which all generations share
//!     gen-<node id>/needs-<checksum>                     the result files of one generation
//!     gen-<node id>/parts/<file>.<offset>.<checksum>     parts of its snapshot and its log
//!     gen-<node id>/complete/<time>-<lsn>-<checksum>     the manifest of one copy
//! ```
//!
//! # Why no failure harms a copy
//!
//! 1. **A name determines its contents,** so no upload changes an object. Most names have a checksum. A result file keeps
//!    its name only together with its bytes, and is checked before its upload.
//! 2. **The manifest comes last,** after every part that it needs. An interrupted upload leaves only parts, which the next
//!    one uses. An object is stored whole or not at all, so there are no multipart uploads to clean up.
//! 3. **The bucket is the only record of what was sent.** Each upload lists the folder, so it also replaces lost objects.
//! 4. **The log orders the copies,** by the time and the lsn of their last record. A stale backup therefore adds only old
//!    copies, however late it uploads them, and no wrong clock of a backup machine can hide a newer copy. Where the log has
//!    branched, a restore [asks](history).
//! 5. **A restored log has a new cluster id.** A drill that wrongly uploads to production's URL thus writes and prunes
//!    only its own folder. It still leaves the operator of the next restore with a [choice](choice::folder).
//!
//! [`prune`] has the rules for removals.

mod choice;
mod download;
mod folder;
mod history;
mod manifest;
mod prune;
mod store;
mod upload;

use std::sync::Mutex;

pub(crate) use self::choice::check_has_no_copy;
pub(crate) use self::download::Download;
pub(crate) use self::upload::Uploader;
use crate::terminal::exit::{Error, Result};

/// The size limit of a part. With [`TRANSFERS`], it bounds the memory.
const PART_BYTES: u32 = 16 << 20;
/// The number of files that are transferred at once.
const TRANSFERS: usize = 4;

/// Fails unless `url` names a bucket and at most a path. The error does not repeat a URL, which could have a secret.
fn check_url(url: &str) -> Result<()> {
    let is_valid = url.split_once("://").is_some_and(|(scheme, rest)| {
        let is_plain = |c: char| c.is_ascii_alphanumeric() || "/-_.=".contains(c);
        ["s3", "gs", "az"].contains(&scheme) && !rest.is_empty() && rest.chars().all(is_plain)
    });
    if !is_valid {
        return Err(Error::wrong_flag(
            "a URL must be s3://BUCKET/PATH, gs://BUCKET/PATH or az://CONTAINER/PATH, with only letters, digits and -_.= \
             in its names. The endpoint and the credentials come from the environment, such as AWS_ENDPOINT_URL",
        ));
    }
    Ok(())
}

/// Runs `transfer` for each item, on several threads. After an error, it begins no further item.
fn in_parallel<T: Sync, R: Send>(items: &[T], transfer: impl Fn(&T) -> Result<R> + Sync) -> Result<Vec<R>> {
    let waiting = Mutex::new(0..items.len());
    let lock = || waiting.lock().expect("no thread panics with the lock");
    let work = || {
        let mut finished = Vec::new();
        loop {
            let Some(index) = lock().next() else {
                return Ok(finished);
            };
            match transfer(&items[index]) {
                Ok(result) => finished.push((index, result)),
                Err(error) => {
                    *lock() = 0..0;
                    return Err(error);
                }
            }
        }
    };
    std::thread::scope(|scope| {
        let threads = Vec::from_iter((0..TRANSFERS).map(|_| scope.spawn(work)));
        let mut finished = Vec::new();
        for thread in threads {
            finished.extend(thread.join().expect("a transfer does not panic")?);
        }
        finished.sort_by_key(|(index, _)| *index);
        Ok(Vec::from_iter(finished.into_iter().map(|(_, result)| result)))
    })
}
