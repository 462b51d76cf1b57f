//! Offsets and lengths beyond 32 bits, in a sparse segment of 5 GiB.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;

use idem_protocol::wal::{FRAME_HEADER_BYTES, FrameHeader, SegmentHeader};

use crate::support::memory::with_memory_limit;
use crate::support::*;

const FILE_BYTES: u64 = 5 << 30;

/// The last frame is moved to the end of the file. In its place, a valid header declares a frame of 4 GiB.
#[test]
#[ignore = "reading 5 GiB takes half a minute"]
fn gate_a_frame_beyond_4_gib_is_found_in_bounded_memory() {
    let mut log = TestLog::new(0);
    let lsn = log.group(&[(1, 0, string(b"first", b"1"))]);
    log.group(&[(2, 0, string(b"second", b"2"))]);
    let path = log.segments().pop().unwrap();
    let bytes = fs::read(&path).unwrap();
    let at = bytes.windows(4).rposition(|magic| magic == b"IFRM").unwrap();
    let file = File::options().write(true).open(&path).unwrap();
    file.set_len(FILE_BYTES).unwrap();
    let moved_to = FILE_BYTES - SEGMENT_BYTES;
    file.write_all_at(&bytes[at..], moved_to).unwrap();
    let huge = FrameHeader {
        payload_bytes: u32::MAX - 7,
        lsn,
        synced: lsn,
        count: 1,
        is_proof: false,
    };
    let salt = SegmentHeader::decode(&bytes[..2048]).unwrap().salt;
    file.write_all_at(&huge.encode(salt), at as u64).unwrap();

    let dir = log.path().to_str().unwrap();
    let output = with_memory_limit(&["dump", dir, "--past-damage", "--frames", "--json"]);
    // The verdict is ROT only if its own search also finds the moved frame.
    assert_eq!(code(&output), 4, "{}", stderr(&output));
    let last = objects(&output).pop().unwrap();
    assert_eq!(last["key"], "second");
    assert_eq!(last["offset"], moved_to + FRAME_HEADER_BYTES as u64);
}
