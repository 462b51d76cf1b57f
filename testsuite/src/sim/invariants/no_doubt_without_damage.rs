//! Before the first injected damage, no command gets `IOERR`, no node reports a damaged file, and no start or copy lacks one.
//!
//! The other checks accept an error as a safe answer. A repair would also hide a file that the store has removed too early.

use crate::sim::env::Env;

pub(in crate::sim) fn check(env: &mut Env<'_>) -> Result<(), String> {
    env.doubt.take().filter(|_| !env.has_damage).map_or(Ok(()), Err)
}
