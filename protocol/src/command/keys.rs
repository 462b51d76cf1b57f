//! The keys of a concrete command: for slot checks, ACL key patterns and `COMMAND GETKEYS`.

use super::spec::{CommandSpec, KeySpec};
use crate::resp::Args;

/// Iterates the key arguments of a call without allocating. Does not check the arity; missing keys are skipped.
pub fn keys<'a>(spec: &CommandSpec, args: Args<'a>) -> Keys<'a> {
    let sub = spec.subcommand_word(args).and_then(|word| spec.subcommand(word));
    let KeySpec {
        first, last, step, ..
    } = *spec.keys_of(sub);
    let first = usize::from(first);
    // One past the last key.
    let end = match usize::try_from(last) {
        Ok(last) => args.len().min(last + 1),
        Err(_) => (args.len() + 1).saturating_sub(usize::from(last.unsigned_abs())),
    };
    // `first == 0` means that the command has no keys.
    let next = if first == 0 { end } else { first };
    Keys {
        args,
        next,
        end,
        step: usize::from(step).max(1),
    }
}

/// See [`keys`].
#[derive(Debug, Clone)]
pub struct Keys<'a> {
    args: Args<'a>,
    next: usize,
    end: usize,
    step: usize,
}

impl<'a> Iterator for Keys<'a> {
    type Item = &'a [u8];

    fn next(&mut self) -> Option<&'a [u8]> {
        if self.next >= self.end {
            return None;
        }
        let key = self.args.get(self.next);
        self.next += self.step;
        key
    }
}
