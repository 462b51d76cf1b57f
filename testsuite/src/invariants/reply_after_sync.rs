//! No reply leaves before the record that it reveals is synced.
//!
//! SIGKILL cannot reveal an early reply, because the kernel keeps written data. The check therefore uses the system
//! calls of a run with one sequential client. At each send, every frame written so far must be synced successfully.
//! Empty frames are exempt, and so is a frame with only a Seal record. No reply reveals them.

use std::path::Path;

use idem_protocol::wal::{FRAME_HEADER_BYTES, Record};

use crate::trace::Call;

/// Returns the violations in the trace of one client that waits for each reply.
pub fn check(calls: &[Call]) -> Vec<String> {
    let mut violations = Vec::new();
    for send in calls.iter().filter(|call| call.is_send()) {
        let unsynced = calls
            .iter()
            .filter(|call| call.begin < send.begin && is_frame(call))
            .find(|write| {
                let synced = |sync: &&Call| {
                    sync.is_sync()
                        && sync.succeeded()
                        && sync.file() == write.file()
                        && sync.end < Some(send.begin)
                };
                !write
                    .end
                    .is_some_and(|written| calls.iter().filter(synced).any(|sync| sync.begin > written))
            });
        if let Some(write) = unsynced {
            let (write, send) = (write.begin + 1, send.begin + 1);
            violations.push(format!(
                "the reply on line {send} left before the write on line {write} was synced"
            ));
        }
    }
    violations
}

/// The number of replies that [`check`] covers. Tests use it to rule out a vacuous pass.
pub fn replies(calls: &[Call]) -> usize {
    calls.iter().filter(|call| call.is_send()).count()
}

fn is_frame(call: &Call) -> bool {
    let segment = |file: &str| {
        Path::new(file)
            .extension()
            .is_some_and(|extension| extension == "wal")
    };
    let of_segment = call.file().is_some_and(segment);
    let exempt_bytes = FRAME_HEADER_BYTES as u64 + Record::Seal { nonce: 0 }.encoded_len();
    of_segment && call.span().is_some_and(|(length, _)| length > exempt_bytes)
}

#[cfg(test)]
mod tests {
    use super::check;
    use crate::trace::parse;

    const WRITE: &str = "1 0.1 pwrite64(7</d/wal/00000000000000000064.wal>, \"\"..., 96, 4064) = 96 <0.1>\n";
    const PROOF: &str = "1 0.1 pwrite64(7</d/wal/00000000000000000064.wal>, \"\"..., 32, 4160) = 32 <0.1>\n";
    const SYNC: &str = "1 0.2 fdatasync(7</d/wal/00000000000000000064.wal>) = 0 <0.1>\n";
    const FAILED: &str =
        "1 0.2 fdatasync(7</d/wal/00000000000000000064.wal>) = -1 EIO (Input/output error) <0.1>\n";
    const BEGUN: &str = "1 0.2 fdatasync(7</d/wal/00000000000000000064.wal> <unfinished ...>\n";
    const SEND: &str = "2 0.3 sendto(9<socket:[5]>, \"\"..., 5, MSG_NOSIGNAL, NULL, 0) = 5 <0.1>\n";
    const RETURNED: &str = "1 0.4 <... fdatasync resumed>) = 0 <0.2>\n";

    #[test]
    fn a_reply_has_to_wait_for_the_return_of_the_sync() {
        for (lines, violations) in [
            (&[WRITE, SYNC, SEND][..], 0),
            (&[SEND], 0),
            (&[WRITE, SYNC, PROOF, SEND], 0),
            (&[WRITE, BEGUN, RETURNED, SEND], 0),
            (&[WRITE, SEND, SYNC], 1),
            (&[SYNC, WRITE, SEND], 1),
            (&[WRITE, FAILED, SEND], 1),
            (&[WRITE, BEGUN, SEND, RETURNED], 1),
        ] {
            assert_eq!(check(&parse(&lines.concat())).len(), violations, "{lines:?}");
        }
    }
}
