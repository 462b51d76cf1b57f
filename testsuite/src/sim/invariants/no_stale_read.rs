//! Once a client has a reply from a newer epoch, no older primary answers a later request.
//!
//! A replaced primary has a correct and durable log. It only lacks the newer records, and the model notices that only if
//! the clients happen to ask for one of their keys.

use crate::sim::clients::Reply;

pub(super) fn check(reply: &Reply) -> Result<(), String> {
    if reply.epoch < reply.request.known_epoch {
        return Err(format!("a replaced primary has sent {reply:?}"));
    }
    Ok(())
}
