//! The arguments that the actions of IDEM share.

use idem_protocol::command::errors::Text;
use idem_protocol::idem::TOKEN_BYTES_MAX;

use super::call::Call;
use crate::view::View;

/// Key, fingerprint, owner.
type Tokens<'c> = (&'c [u8], &'c [u8], &'c [u8]);

/// Returns key, fingerprint and owner after checking the lengths of the last two.
#[inline(always)]
pub(super) fn tokens<'c>(call: Call<'c>) -> Result<Tokens<'c>, Text> {
    for (name, token) in [("fingerprint", call.arg(3)), ("owner", call.arg(4))] {
        if !(1..=TOKEN_BYTES_MAX).contains(&token.len()) {
            return Err(format!("ERR {name} must have 1 to {TOKEN_BYTES_MAX} bytes").into());
        }
    }
    Ok((call.arg(1), call.arg(3), call.arg(4)))
}

/// Argument `index` as a duration of 1 ms to `idem-max-ttl-ms`.
#[inline(always)]
pub(super) fn duration_ms(call: Call<'_>, index: usize, name: &str, view: &View<'_>) -> Result<u64, Text> {
    call.positive(index, name, view.ttl_ms_max())
        .map_err(|error| format!("{error}; the option idem-max-ttl-ms sets the maximum").into())
}
