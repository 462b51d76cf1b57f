//! The content of a reply comes from a synced record at or below the lsn that the reply waited for.
//!
//! The checks of the logs trust that lsn. They would miss a `pending` that leaves before the BEGIN which it reveals.

use super::revealed::Version;
use crate::sim::clients::{Answer, Reply};
use crate::sim::node::log::SimLog;

pub(super) fn check(reply: &Reply, versions: &[Version], log: &SimLog) -> Result<(), String> {
    let source = versions.iter().rfind(|version| version.end <= reply.depends_on);
    let is_explained = source.map_or(reply.answer == Answer::Absent, |version| version.explains(reply));
    let synced = log.synced_bytes().len() as u64;
    if !is_explained || reply.depends_on.get() > synced {
        return Err(format!(
            "{reply:?} left with the record {source:?} and the synced lsn {synced}"
        ));
    }
    Ok(())
}
