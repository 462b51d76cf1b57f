//! Compares the output buffer with a naive model. Bytes must be sent completely, in order, and never ahead of the
//! barrier.

use idem_protocol::lsn::Lsn;
use idem_server::clients::OutputBuffer;
use proptest::prelude::*;

#[derive(Clone, Debug)]
enum BufferAction {
    /// Append a reply. Zero bytes represent a deferred reply.
    Reply { bytes: usize, lsn: u64 },
    /// Move the barrier, possibly backwards.
    Barrier(u64),
    /// Send at most this many bytes.
    Send(usize),
}

fn step() -> impl Strategy<Value = BufferAction> {
    prop_oneof![
        4 => (prop_oneof![Just(0_usize), 1..20_usize, 100..40_000_usize], 0..60_u64)
            .prop_map(|(bytes, lsn)| BufferAction::Reply { bytes, lsn }),
        3 => (0..60_u64).prop_map(BufferAction::Barrier),
        3 => prop_oneof![0..50_usize, 0..100_000_usize].prop_map(BufferAction::Send),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 400, ..ProptestConfig::default() })]
    #[test]
    fn nothing_early_nothing_lost_nothing_reordered(steps in prop::collection::vec(step(), 0..80)) {
        let mut output = OutputBuffer::default();
        // The model: every byte with the largest lsn of the replies that were unreleased or deferred before it.
        let mut written: Vec<(u8, u64)> = Vec::new();
        let mut sent = 0_usize;
        let mut allowed = 0_usize;
        let mut deferred = 0;
        let mut counter = 0_u32;
        for step in steps {
            match step {
                BufferAction::Reply { bytes, lsn } => {
                    let unreleased = written[allowed..].last().map_or(0, |(_, lsn)| *lsn);
                    let highest = lsn.max(deferred).max(unreleased);
                    deferred = if bytes == 0 { lsn.max(deferred) } else { 0 };
                    for _ in 0..bytes {
                        counter = counter.wrapping_mul(1_103_515_245).wrapping_add(12_345);
                        let byte = counter.to_le_bytes()[2];
                        output.buffer().push(byte);
                        written.push((byte, highest));
                    }
                    output.mark(Lsn::new(lsn));
                }
                BufferAction::Barrier(barrier) => {
                    output.release(Lsn::new(barrier));
                    while allowed < written.len() && written[allowed].1 <= barrier {
                        allowed += 1;
                    }
                }
                BufferAction::Send(most) => {
                    let bytes = output.sendable().len().min(most);
                    let chunk: Vec<u8> = output.sendable()[..bytes].to_vec();
                    let expected: Vec<u8> = written[sent..sent + bytes].iter().map(|(byte, _)| *byte).collect();
                    prop_assert_eq!(chunk, expected);
                    output.sent(bytes);
                    sent += bytes;
                }
            }
            // The end of a chunk may shorten the slice, but never to nothing.
            prop_assert!(output.sendable().len() <= allowed - sent);
            prop_assert_eq!(output.sendable().is_empty(), allowed == sent);
            prop_assert_eq!(output.unsent_bytes(), written.len() - sent);
            prop_assert_eq!(output.waits_for().map(Lsn::get), written.get(allowed).map(|(_, lsn)| *lsn));
            prop_assert_eq!(output.is_empty(), written.len() == sent);
        }
    }
}

#[test]
fn an_empty_buffer_releases_its_memory() {
    let mut output = OutputBuffer::default();
    output.buffer().extend_from_slice(&vec![0; 8 << 20]);
    output.mark(Lsn::ZERO);
    output.release(Lsn::ZERO);
    let bytes = output.sendable().len();
    output.sent(bytes);
    assert!(output.memory_bytes() < 64 << 10);
}

#[test]
fn the_memory_of_a_long_pipeline_follows_its_unsent_bytes() {
    let replies: Vec<u8> = (0..=u8::MAX)
        .map(|byte| [byte; 20_000])
        .collect::<Vec<_>>()
        .concat();
    let mut output = OutputBuffer::default();
    let mut received = Vec::new();
    for reply in replies.chunks(20_000) {
        output.buffer().extend_from_slice(reply);
        output.mark(Lsn::ZERO);
    }
    output.release(Lsn::ZERO);
    for (hold, end) in [(Some(3_000_000), 3_000_000), (None, replies.len())] {
        output.hold_from(hold);
        while let Some(part) = output.sendable().chunks(70_001).next() {
            received.extend_from_slice(part);
            output.sent(part.len());
            assert!((0..1 << 20).contains(&(output.memory_bytes() - output.unsent_bytes())));
        }
        assert!(received == replies[..end]);
    }
}
