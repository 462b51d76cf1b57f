//! Reads control bytes from the start of a fuzzer's input.
//!
//! Missing bytes read as 0, so every input is valid and the fuzzer wastes no runs.

/// The next byte.
pub(super) fn byte(input: &mut &[u8]) -> u8 {
    let Some((first, rest)) = input.split_first() else {
        return 0;
    };
    *input = rest;
    *first
}

/// Takes a length byte, then a plan of up to `len_max` control bytes, from the start of `input`.
pub(super) fn plan<'a>(input: &mut &'a [u8], len_max: u8) -> &'a [u8] {
    let count = usize::from(byte(input) % (len_max + 1)).min(input.len());
    let (plan, rest) = input.split_at(count);
    *input = rest;
    plan
}

/// Splits `input` into pieces whose sizes cycle through `plan`, each plus one. An empty plan gives one piece.
pub(super) fn pieces<'a>(input: &'a [u8], plan: &'a [u8]) -> impl Iterator<Item = &'a [u8]> {
    let mut sizes = plan.iter().cycle().map(|size| usize::from(*size) + 1);
    let mut rest = input;
    std::iter::from_fn(move || {
        if rest.is_empty() {
            return None;
        }
        let size = sizes.next().unwrap_or(rest.len()).min(rest.len());
        let (piece, after) = rest.split_at(size);
        rest = after;
        Some(piece)
    })
}
