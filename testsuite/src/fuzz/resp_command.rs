//! Fuzzes the request decoder. Its result must not depend on how the input is split, and the received bytes bound its
//! memory.

use idem_protocol::resp::ProtocolError;
use idem_protocol::resp::decode::{DecodeStep, Decoder, Limits};

use super::bytes::{pieces, plan};

/// Small, so that inputs of a few bytes reach every bound.
const LIMITS: Limits = Limits {
    bulk_bytes: 64,
    array_count: 16,
    inline_bytes: 48,
};

/// The decoded commands with their end offsets, and the error that stopped decoding.
#[derive(Debug, Default, PartialEq, Eq)]
struct Decoded {
    commands: Vec<(usize, Vec<Vec<u8>>)>,
    error: Option<ProtocolError>,
}

/// Decodes arbitrary bytes as requests. The input is a length byte (0–8), that many piece sizes, and the stream.
///
/// # Panics
/// When the decoder is wrong.
pub fn resp_command(mut data: &[u8]) {
    let piece_sizes = plan(&mut data, 8);
    let whole = decode(data, &[], &LIMITS);
    assert_eq!(
        decode(data, piece_sizes, &LIMITS),
        whole,
        "the result depends on how the input is split"
    );
    assert_eq!(
        decode(data, &[0], &LIMITS),
        whole,
        "the result depends on being fed byte by byte"
    );
    // The assertions in `decode` must also hold with the limits of a real server.
    decode(data, piece_sizes, &Limits::with_bulk_bytes(16 << 20));
}

/// Feeds the decoder as a connection does: each step gets all bytes since the start of the current command.
fn decode(stream: &[u8], piece_sizes: &[u8], limits: &Limits) -> Decoded {
    let mut found = Decoded::default();
    let mut decoder = Decoder::new();
    let (mut start, mut end) = (0, 0);
    for piece in pieces(stream, piece_sizes) {
        end += piece.len();
        loop {
            let input = &stream[start..end];
            let step = decoder.step(input, limits);
            let held = decoder.held_bytes();
            // An argument takes at least 6 bytes on the wire and 8 in a vector that doubles. The constant covers
            // capacity retained from earlier commands.
            assert!(
                held <= 16 * input.len() + (16 << 10),
                "{held} bytes are held for {} received",
                input.len()
            );
            match step {
                DecodeStep::Command { consumed } => {
                    assert!(consumed > 0 && consumed <= input.len());
                    let args = decoder.args(input);
                    assert!(!args.is_empty(), "a command has a name");
                    assert!(args.len() <= limits.array_count.max(limits.inline_bytes));
                    found
                        .commands
                        .push((start + consumed, args.iter().map(<[u8]>::to_vec).collect()));
                    start += consumed;
                }
                DecodeStep::Empty { consumed } => {
                    assert!(consumed > 0 && consumed <= input.len());
                    start += consumed;
                }
                DecodeStep::NeedMore { at_least } => {
                    assert!(at_least > 0, "the decoder requests zero bytes");
                    assert!(
                        at_least <= limits.bulk_bytes + 2,
                        "the decoder requests more than the largest argument"
                    );
                    break;
                }
                DecodeStep::Error(error) => {
                    assert_eq!(decoder.step(input, limits), step, "an error is final");
                    let text = error.to_string();
                    assert!(!text.contains(['\r', '\n']), "an error is one line");
                    found.error = Some(error);
                    return found;
                }
            }
        }
    }
    found
}
