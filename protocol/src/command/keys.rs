//! The keys of a concrete command: for slot checks, ACL key patterns and `COMMAND GETKEYS`.

use super::spec::{CommandSpec, KeySpec};
use crate::resp::Args;

/// Iterates the key arguments of a call without allocating. Does not check the arity; missing keys are skipped.
pub fn keys<'a>(spec: &CommandSpec, args: Args<'a>) -> impl Iterator<Item = &'a [u8]> + Clone + use<'a> {
    let KeySpec { first, last, .. } = spec.keys;
    // One past the last key.
    let end = match usize::try_from(last) {
        _ if first == 0 => 0,
        // IDEM has a key only before an action, so `IDEM HELP` has none.
        _ if args.len() <= usize::from(spec.subcommand_at) => 0,
        Ok(last) => args.len().min(last + 1),
        Err(_) => (args.len() + 1).saturating_sub(usize::from(last.unsigned_abs())),
    };
    (usize::from(first)..end).filter_map(move |index| args.get(index))
}
