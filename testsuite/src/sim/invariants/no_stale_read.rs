//! A primary's reply reflects every reply that any client received before the request.
//!
//! A replaced primary has a correct and durable log. It only lacks the newer records, which no other check minds.

use super::revealed::Version;
use crate::sim::clients::Reply;

pub(super) fn check(reply: &Reply, versions: &[Version]) -> Result<(), String> {
    match reply.request.known_versions.checked_sub(1) {
        Some(known) if !versions[known..].iter().any(|version| version.explains(reply)) => Err(format!(
            "epoch {} answered {:?} for {} after {:?}",
            reply.epoch, reply.answer, reply.request.command.key, versions[known]
        )),
        _ => Ok(()),
    }
}
