//! A completion has the owner and the deadline of its BEGIN, also when another primary writes it.
//!
//! The other checks accept any record that all members share, even one that extends the retention.

use super::revealed::Version;
use crate::sim::clients::Reply;

pub(super) fn check(reply: &Reply, versions: &[Version]) -> Result<(), String> {
    let mut begun = None;
    for version in versions {
        let terms = Some((&version.owner, version.deadline_ms));
        if !version.is_completed {
            begun = terms;
        } else if begun.take() != terms && !version.is_imported {
            return Err(format!(
                "{} has the records {versions:?}",
                reply.request.command.key
            ));
        }
    }
    Ok(())
}
