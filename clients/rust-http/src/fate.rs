//! Decides what a handler's response means for its record. Only a final answer is stored.

use http::StatusCode;

use crate::extensions::Effect;

/// How an attempt has got its record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Turn {
    /// The route is not repeatable.
    Only,
    /// No earlier attempt on this repeatable route has had an effect.
    First,
    /// The attempt has taken an abandoned one over, which may have charged.
    Takeover,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fate {
    Complete,
    Abort,
    /// The reason goes into the log.
    Pending(&'static str),
}

/// A status that `store_status` excludes counts as [`Effect::None`].
pub(crate) fn of(status: StatusCode, effect: Option<Effect>, turn: Turn) -> Fate {
    match (effect, turn, status.as_u16()) {
        (Some(Effect::None), Turn::Takeover, _) => Fate::Pending("an earlier attempt may have taken effect"),
        (Some(Effect::None), ..) => Fate::Abort,
        (Some(Effect::Unknown), ..) => Fate::Pending("the handler's effect is unknown"),
        (None, Turn::First | Turn::Takeover, 408 | 429 | 500..) => {
            Fate::Pending("a retry may cure the failure")
        }
        // A decline is the provider's answer for this very charge. A stored "sold out" or a redirect to a login would
        // hide the earlier attempt's charge.
        (None, Turn::Takeover, 300..=401 | 403..) => {
            Fate::Pending("an earlier attempt may have taken effect")
        }
        (None, ..) => Fate::Complete,
    }
}

/// Whether a client would take this unstored response for the operation's refusal, and try again with a new key.
///
/// After a takeover, "the cart is empty" may only mean that the earlier attempt has ordered it. A 401, 408 or 429 says how to retry.
pub(crate) fn is_doubtful_refusal(status: StatusCode, turn: Turn) -> bool {
    turn == Turn::Takeover && status.is_client_error() && !matches!(status.as_u16(), 401 | 408 | 429)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn letter(status: u16, effect: Option<Effect>, turn: Turn) -> char {
        match of(StatusCode::from_u16(status).unwrap(), effect, turn) {
            Fate::Complete => 'C',
            Fate::Abort => 'A',
            Fate::Pending(_) => 'P',
        }
    }

    #[test]
    fn each_status_has_its_fate() {
        for status in 200..=999 {
            let fates = |effect| {
                String::from_iter(
                    [Turn::Only, Turn::First, Turn::Takeover].map(|turn| letter(status, effect, turn)),
                )
            };
            let expected = match status {
                200..300 | 402 => "CCC",
                408 | 429 | 500.. => "CPP",
                _ => "CCP",
            };
            let effects = [None, Some(Effect::None), Some(Effect::Unknown)];
            assert_eq!(effects.map(fates), [expected, "AAP", "PPP"], "{status}");

            let is_hidden = [Turn::Only, Turn::First, Turn::Takeover]
                .map(|turn| is_doubtful_refusal(StatusCode::from_u16(status).unwrap(), turn));
            let is_refusal = matches!(status, 400 | 402..=407 | 409..=428 | 430..500);
            assert_eq!(is_hidden, [false, false, is_refusal], "{status}");
        }
    }
}
