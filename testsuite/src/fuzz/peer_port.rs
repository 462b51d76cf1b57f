//! Fuzzes the peer port's handshake. No input proves the secret, and the result does not depend on how it is split.
//!
//! `wal_records` covers the frames that follow a handshake.

use idem_transport::{Address, PeerAuth, Secrets};

use super::bytes::{pieces, plan};

/// The greeting's header, the longest address, a space, the longest cluster name, and two proofs.
const INPUT_BYTES_MAX: usize = 43 + 263 + 1 + 128 + 64;

/// A valid greeting and two wrong proofs.
pub(super) fn seed() -> Vec<u8> {
    [&b"IDEMPEER\x01"[..], &[7; 32], b"\x08\0a:1 idem", &[9; 64]].concat()
}

/// Sends arbitrary bytes to both sides. The input is a length byte (0–8), that many piece sizes, and the stream.
///
/// # Panics
/// When the handshake is wrong.
pub fn peer_port(mut data: &[u8]) {
    let piece_sizes = plan(&mut data, 8);
    let own: Address = "a:1".parse().expect("the address is valid");
    let auth = PeerAuth::new(own.clone(), "idem", Secrets::default());
    for expected in [None, Some(&own)] {
        let whole = run(&auth, expected, data, &[]);
        assert_eq!(run(&auth, expected, data, piece_sizes), whole);
        assert_eq!(run(&auth, expected, data, &[0]), whole);
    }
}

/// Returns the peer's address and the error. The nonce is random, but no outcome depends on it.
fn run(
    auth: &PeerAuth,
    expected: Option<&Address>,
    stream: &[u8],
    sizes: &[u8],
) -> (Option<Address>, Option<String>) {
    let (mut handshake, mut taken) = (
        auth.handshake(expected).expect("the system has random numbers"),
        0,
    );
    for mut piece in pieces(stream, sizes) {
        while !piece.is_empty() {
            let bytes = piece
                .split_off(..piece.len().min(handshake.wanted_bytes()))
                .expect("the range fits");
            taken += bytes.len();
            assert!(taken <= INPUT_BYTES_MAX, "the handshake buffers too much");
            let result = handshake.receive(bytes);
            assert!(handshake.wanted_bytes() > 0, "a stranger has proven the secret");
            if let Err(error) = result {
                assert!(
                    !error.to_string().contains(char::is_control),
                    "the error would break a log line"
                );
                return (handshake.peer().cloned(), Some(error.to_string()));
            }
        }
    }
    (handshake.peer().cloned(), None)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// After a change of the greeting, an old seed would leave the proofs unfuzzed.
    #[test]
    fn the_seed_reaches_the_proofs_on_both_sides() {
        let own: Address = "a:1".parse().unwrap();
        let auth = PeerAuth::new(own.clone(), "idem", Secrets::default());
        for expected in [None, Some(&own)] {
            let (_, error) = run(&auth, expected, &seed(), &[]);
            assert!(error.unwrap().contains("do not share a secret"));
        }
    }
}
