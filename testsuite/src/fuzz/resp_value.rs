//! Fuzzes the reply decoder. It must enforce its limits, and its result must not depend on how the input is split.

use idem_protocol::resp::ProtocolError;
use idem_protocol::resp::value::{ReplyDecoder, ReplyLimits, Value};

use super::bytes::{pieces, plan};

/// Small, so that inputs of a few bytes reach every bound.
const LIMITS: ReplyLimits = ReplyLimits {
    depth: 4,
    elements: 32,
    string_bytes: 64,
    line_bytes: 48,
    total_bytes: 512,
};

/// Decodes arbitrary bytes as replies. The input is a length byte (0–8), that many piece sizes, and the stream.
///
/// # Panics
/// When the decoder is wrong.
pub fn resp_value(mut data: &[u8]) {
    let piece_sizes = plan(&mut data, 8);
    let whole = decode(data, &[], LIMITS);
    assert_same(&decode(data, piece_sizes, LIMITS), &whole);
    assert_same(&decode(data, &[0], LIMITS), &whole);
    let generous = decode(data, piece_sizes, ReplyLimits::default());
    for value in &whole.0 {
        assert!(
            depth(value) <= LIMITS.depth,
            "a reply is nested deeper than allowed: {value:?}"
        );
    }
    // Larger limits never decode fewer values.
    assert!(generous.0.len() >= whole.0.len());
}

type Decoded = (Vec<Value>, Option<ProtocolError>);

fn decode(stream: &[u8], piece_sizes: &[u8], limits: ReplyLimits) -> Decoded {
    let mut decoder = ReplyDecoder::with_limits(limits);
    let mut found = Vec::new();
    for piece in pieces(stream, piece_sizes) {
        decoder.push(piece);
        loop {
            match decoder.next() {
                Ok(Some(value)) => found.push(value),
                Ok(None) => break,
                Err(error) => {
                    assert_eq!(decoder.next(), Err(error), "an error is final");
                    return (found, Some(error));
                }
            }
        }
    }
    (found, None)
}

/// Compares the debug text, so that NaN equals NaN.
fn assert_same(found: &Decoded, whole: &Decoded) {
    assert_eq!(
        format!("{found:?}"),
        format!("{whole:?}"),
        "the result depends on how the input is split"
    );
}

fn depth(value: &Value) -> usize {
    let inner = match value {
        Value::Array(items) | Value::Set(items) | Value::Push(items) => items.iter().map(depth).max(),
        Value::Map(pairs) => pairs
            .iter()
            .map(|(key, value)| depth(key).max(depth(value)))
            .max(),
        _ => return 0,
    };
    1 + inner.unwrap_or(0)
}
