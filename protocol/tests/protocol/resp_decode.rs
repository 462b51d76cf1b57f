//! Request decoding: examples, errors, and properties that hold for all input.
//!
//! Fragmentation never changes the result, no input panics, and declared lengths cause no allocation.

use idem_protocol::resp::ProtocolError::{self, *};
use idem_protocol::resp::decode::{DecodeStep, Decoder, Limits};
use proptest::prelude::*;
use proptest::test_runner::{Config, RngSeed};

const LIMITS: Limits = Limits {
    bulk_bytes: 1 << 20,
    array_count: 1 << 20,
    inline_bytes: 64 * 1024,
};

/// The result of decoding a stream.
#[derive(Debug, PartialEq, Eq)]
struct Decoded {
    commands: Vec<Vec<Vec<u8>>>,
    empties: usize,
    /// The bytes after the last complete command.
    left: usize,
    error: Option<ProtocolError>,
}

/// Decodes `input` like a connection that receives it in chunks ending at `cuts`.
fn decode(input: &[u8], cuts: impl IntoIterator<Item = usize>, limits: &Limits) -> Decoded {
    let mut decoded = Decoded {
        commands: Vec::new(),
        empties: 0,
        left: 0,
        error: None,
    };
    let mut decoder = Decoder::new();
    let mut start = 0;
    for cut in cuts.into_iter().chain([input.len()]) {
        loop {
            let pending = &input[start..cut];
            let consumed = match decoder.step(pending, limits) {
                DecodeStep::Command { consumed } => {
                    decoded
                        .commands
                        .push(decoder.args(pending).iter().map(<[u8]>::to_vec).collect());
                    consumed
                }
                DecodeStep::Empty { consumed } => {
                    assert!(decoder.args(pending).is_empty());
                    decoded.empties += 1;
                    consumed
                }
                DecodeStep::NeedMore { at_least } => {
                    assert!(at_least >= 1);
                    break;
                }
                DecodeStep::Error(error) => {
                    assert_eq!(
                        decoder.step(pending, limits),
                        DecodeStep::Error(error),
                        "an error is final"
                    );
                    decoded.left = input.len() - start;
                    decoded.error = Some(error);
                    return decoded;
                }
            };
            assert!((1..=pending.len()).contains(&consumed));
            start += consumed;
        }
    }
    decoded.left = input.len() - start;
    decoded
}

fn check(input: &[u8], commands: &[&[&[u8]]], left: usize) {
    let decoded = decode(input, [], &LIMITS);
    let found: Vec<Vec<&[u8]>> = decoded
        .commands
        .iter()
        .map(|c| c.iter().map(Vec::as_slice).collect())
        .collect();
    assert_eq!(found, commands, "{}", input.escape_ascii());
    assert_eq!(
        (decoded.left, decoded.error),
        (left, None),
        "{}",
        input.escape_ascii()
    );
    assert_eq!(
        decoded,
        decode(input, 0..input.len(), &LIMITS),
        "byte by byte: {}",
        input.escape_ascii()
    );
}

fn check_error(input: &[u8], error: ProtocolError) {
    let decoded = decode(input, [], &LIMITS);
    let shown = || input[..input.len().min(60)].escape_ascii().to_string();
    assert_eq!(decoded.error, Some(error), "{}", shown());
    assert_eq!(
        decoded,
        decode(input, 0..input.len(), &LIMITS),
        "byte by byte: {}",
        shown()
    );
}

#[test]
fn whole_commands() {
    check(b"", &[], 0);
    check(b"*1\r\n$4\r\nPING\r\n", &[&[b"PING"]], 0);
    check(
        b"*2\r\n$3\r\nGET\r\n$1\r\nk\r\n*1\r\n$4\r\nQUIT\r\n",
        &[&[b"GET", b"k"], &[b"QUIT"]],
        0,
    );
    check(
        b"*3\r\n$3\r\nSET\r\n$0\r\n\r\n$2\r\n\r\n\r\n",
        &[&[b"SET", b"", b"\r\n"]],
        0,
    );
    check(
        b"*2\r\n$4\r\nECHO\r\n$6\r\n\0\xff*1\r\n\r\n",
        &[&[b"ECHO", b"\0\xff*1\r\n"]],
        0,
    );
    // Empty requests are skipped.
    check(
        b"*0\r\n*-1\r\n*-9223372036854775808\r\n\r\n\n*1\r\n$4\r\nPING\r\n",
        &[&[b"PING"]],
        0,
    );
    check(
        b"PING\r\n*1\r\n$4\r\nPING\r\nECHO hi\n",
        &[&[b"PING"], &[b"PING"], &[b"ECHO", b"hi"]],
        0,
    );
}

#[test]
fn unfinished_commands_wait() {
    let whole = b"*3\r\n$3\r\nSET\r\n$3\r\nkey\r\n$12\r\nsome longer t\r\n";
    for cut in 0..whole.len() - 1 {
        check(&whole[..cut], &[], cut);
    }
    check(b"PING", &[], 4);
    check(b"*1\r", &[], 3);
    check(b"PING\r\nPIN", &[&[b"PING"]], 3);
}

#[test]
fn reports_the_number_of_missing_bytes() {
    let mut decoder = Decoder::new();
    let mut step = |input: &[u8]| decoder.step(input, &LIMITS);
    assert_eq!(
        step(b"*2\r\n$3\r\nGET\r\n$1000\r\nabc"),
        DecodeStep::NeedMore { at_least: 999 }
    );
    assert_eq!(
        step(b"*2\r\n$3\r\nGET\r\n$1000\r\nabcd"),
        DecodeStep::NeedMore { at_least: 998 }
    );
}

#[test]
fn malformed_counts_and_lengths() {
    for count in [
        "", "+1", " 1", "1 ", "01", "00", "-0", "-01", "--1", "1.0", "1e3", "0x1", "a", "1\0", "\u{b9}",
    ] {
        check_error(format!("*{count}\r\n").as_bytes(), InvalidMultibulkLength);
        check_error(format!("*1\r\n${count}\r\n").as_bytes(), InvalidBulkLength);
    }
    check_error(b"*1\rX", InvalidMultibulkLength);
    check_error(b"*1\r\n$4\rX", InvalidBulkLength);
    for negative in ["-1", "-2", "-9223372036854775808", "-9223372036854775809"] {
        check_error(format!("*1\r\n${negative}\r\n").as_bytes(), InvalidBulkLength);
    }
    check_error(b"*-9223372036854775809\r\n", InvalidMultibulkLength);
    check_error(b"*1048577\r\n", InvalidMultibulkLength);
    check_error(b"*1\r\n$1048577\r\n", InvalidBulkLength);
    check_error(b"*1\r\nPING\r\n", ExpectedBulk(b'P'));
    check_error(b"*2\r\n$3\r\nGET\r\n:1\r\n", ExpectedBulk(b':'));
    check_error(b"*1\r\n$4\r\nPINGG\r\n", ExpectedLineEnd);
    check_error(b"*1\r\n$4\r\nPIN\r\n\r\n", ExpectedLineEnd);
    check_error(b"PING\r\nSET 'a\r\n", UnbalancedQuotes);
}

#[test]
fn lines_have_a_limit() {
    let long = |prefix: &str, length: usize| {
        let mut line = prefix.as_bytes().to_vec();
        line.resize(length, b'1');
        line
    };
    let bytes = LIMITS.inline_bytes;
    check_error(&long("", bytes + 1), InlineTooLong);
    check_error(&long("*", bytes + 1), CountLineTooLong);
    check_error(&long("*1\r\n$", bytes + 5), BulkLineTooLong);
    // A line of exactly the limit is accepted, fragmented or not.
    let mut fits = long("", bytes);
    fits.push(b'\n');
    let decoded = decode(&fits, [], &LIMITS);
    assert_eq!((decoded.commands.len(), decoded.error), (1, None));
    assert_eq!(decoded, decode(&fits, 0..fits.len(), &LIMITS));
    let mut one_more = long("", bytes + 1);
    one_more.push(b'\n');
    check_error(&one_more, InlineTooLong);
}

#[test]
fn error_texts_match_redis() {
    let texts = [
        (InvalidMultibulkLength, "Protocol error: invalid multibulk length"),
        (InvalidBulkLength, "Protocol error: invalid bulk length"),
        (ExpectedBulk(b'x'), "Protocol error: expected '$', got 'x'"),
        (ExpectedBulk(b'\n'), "Protocol error: expected '$', got '\\x0a'"),
        (ExpectedBulk(0xff), "Protocol error: expected '$', got '\\xff'"),
        (InlineTooLong, "Protocol error: too big inline request"),
        (CountLineTooLong, "Protocol error: too big mbulk count string"),
        (BulkLineTooLong, "Protocol error: too big bulk count string"),
        (UnbalancedQuotes, "Protocol error: unbalanced quotes in request"),
    ];
    for (error, text) in texts {
        assert_eq!(error.to_string(), text);
    }
}

/// The decoder either rejects a huge count or length, or accepts it without allocating.
#[test]
fn hostile_lengths_reserve_nothing() {
    let ten_to_the_fortieth = format!("1{}", "0".repeat(40));
    let hostile = [
        "1048576",
        "2147483647",
        "2147483648",
        "4294967295",
        "4294967296",
        "9223372036854775807",
        "9223372036854775808",
        "18446744073709551615",
        "18446744073709551616",
        &ten_to_the_fortieth,
    ];
    let open = Limits {
        bulk_bytes: usize::MAX,
        array_count: usize::MAX,
        inline_bytes: usize::MAX,
    };
    for limits in [LIMITS, open] {
        for length in hostile {
            for input in [
                format!("*{length}\r\n$1\r\n"),
                format!("*2\r\n$1\r\na\r\n${length}\r\nb\r\n"),
            ] {
                let mut decoder = Decoder::new();
                let step = decoder.step(input.as_bytes(), &limits);
                assert!(
                    matches!(step, DecodeStep::NeedMore { .. } | DecodeStep::Error(_)),
                    "{input:?}: {step:?}"
                );
                assert!(
                    decoder.held_bytes() <= 256,
                    "{input:?}: holds {}",
                    decoder.held_bytes()
                );
            }
        }
    }
}

#[test]
fn releases_memory_after_a_large_command() {
    let mut large = b"*100000\r\n".to_vec();
    for _ in 0..100_000 {
        large.extend_from_slice(b"$1\r\nx\r\n");
    }
    let mut decoder = Decoder::new();
    assert_eq!(
        decoder.step(&large, &LIMITS),
        DecodeStep::Command {
            consumed: large.len()
        }
    );
    assert_eq!(decoder.args(&large).len(), 100_000);
    assert_eq!(decoder.args(&large).get(99_999).unwrap(), b"x");
    assert!(decoder.held_bytes() >= 800_000);
    let ping = b"*1\r\n$4\r\nPING\r\n";
    assert_eq!(
        decoder.step(ping, &LIMITS),
        DecodeStep::Command { consumed: ping.len() }
    );
    assert!(
        decoder.held_bytes() <= 16 * 1024,
        "holds {}",
        decoder.held_bytes()
    );
    // The capacity is now stable.
    let held = decoder.held_bytes();
    for _ in 0..100 {
        assert_eq!(
            decoder.step(ping, &LIMITS),
            DecodeStep::Command { consumed: ping.len() }
        );
        assert_eq!(decoder.held_bytes(), held);
    }
}

/// Overwrites parsed bytes between steps. The decoder would fail if it read them again.
#[test]
fn parsed_bytes_are_not_read_again() {
    let mut input = b"*3\r\n$3\r\nSET\r\n$3\r\nkey\r\n$5\r\nvalue\r\n".to_vec();
    let mut decoder = Decoder::new();
    for end in 0..input.len() - 1 {
        assert!(matches!(
            decoder.step(&input[..end], &LIMITS),
            DecodeStep::NeedMore { .. }
        ));
        if end == 13 {
            // The decoder is past `SET`. Destroy the array header and the first length line.
            input[..8].fill(b'!');
        }
    }
    assert_eq!(
        decoder.step(&input, &LIMITS),
        DecodeStep::Command {
            consumed: input.len()
        }
    );
    let args: Vec<&[u8]> = decoder.args(&input).iter().collect();
    assert_eq!(args, [b"SET".as_slice(), b"key", b"value"]);
}

#[test]
fn args_behave_like_a_slice() {
    use idem_protocol::resp::Args;
    let slices: &[&[u8]] = &[b"SET", b"k", b"v"];
    let wire = b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$1\r\nv\r\n";
    let mut decoder = Decoder::new();
    decoder.step(wire, &LIMITS);
    for args in [Args::from(slices), decoder.args(wire)] {
        assert_eq!(
            (args.len(), args.is_empty(), args.name()),
            (3, false, b"SET".as_slice())
        );
        assert_eq!((args.get(2), args.get(3)), (Some(b"v".as_slice()), None));
        assert_eq!(
            args.iter().rev().collect::<Vec<_>>(),
            [b"v".as_slice(), b"k", b"SET"]
        );
        assert_eq!(args.tail(1).iter().collect::<Vec<_>>(), slices[1..]);
        assert!(args.tail(3).is_empty() && args.tail(9).is_empty());
        assert_eq!(format!("{args:?}"), r#"["SET", "k", "v"]"#);
    }
    assert_eq!(Args::from(&[] as &[&[u8]]).name(), b"");
}

fn config(cases: u32) -> Config {
    Config {
        cases,
        failure_persistence: None,
        rng_seed: RngSeed::Fixed(0x1de2),
        ..Config::default()
    }
}

/// Random bytes, biased towards RESP syntax characters.
fn noise() -> impl Strategy<Value = Vec<u8>> {
    let symbol = prop::sample::select(b"*$\r\n0123456789-+ '\"\\x".as_slice());
    let piece = prop_oneof![
        8 => symbol.prop_map(|byte| vec![byte]),
        2 => any::<u8>().prop_map(|byte| vec![byte]),
        2 => Just(b"\r\n".to_vec()),
        1 => Just(b"*2\r\n$3\r\nGET\r\n$1\r\nk\r\n".to_vec()),
    ];
    prop::collection::vec(piece, 0..60).prop_map(|pieces| pieces.concat())
}

fn request() -> impl Strategy<Value = Vec<Vec<u8>>> {
    prop::collection::vec(prop::collection::vec(any::<u8>(), 0..40), 1..8)
}

fn encode(arguments: &[Vec<u8>]) -> Vec<u8> {
    let mut out = format!("*{}\r\n", arguments.len()).into_bytes();
    for argument in arguments {
        out.extend(format!("${}\r\n", argument.len()).into_bytes());
        out.extend(argument);
        out.extend(b"\r\n");
    }
    out
}

/// Whole input takes the decoder's fast path, and fragmented input takes its state machine.
#[test]
fn every_short_header_has_one_meaning() {
    const SYMBOLS: &[u8; 8] = b"019/:-\r\n";
    for length in 0..=4 {
        for number in 0..1 << (3 * length) {
            let text: String = (0..length)
                .map(|at| char::from(SYMBOLS[number >> (3 * at) & 7]))
                .collect();
            // The body fits even an invalid number, so that a lenient parser would accept the command.
            let value = text
                .bytes()
                .fold(0, |value, byte| {
                    value * 10 + usize::from(byte.saturating_sub(b'0'))
                })
                .min(1001);
            let array = format!("*{text}\r\n{}", "$0\r\n\r\n".repeat(value));
            let bulk = format!("*1\r\n${text}\r\n{}\r\n", "x".repeat(value));
            for input in [array.as_bytes(), bulk.as_bytes()] {
                let tight = Limits {
                    bulk_bytes: 10,
                    array_count: 10,
                    inline_bytes: 4,
                };
                for limits in [
                    LIMITS,
                    tight,
                    Limits {
                        inline_bytes: 3,
                        ..LIMITS
                    },
                ] {
                    assert_eq!(
                        decode(input, [], &limits),
                        decode(input, [1], &limits),
                        "{text:?}"
                    );
                }
            }
        }
    }
}

/// Small enough that noise reaches every limit.
const SMALL: Limits = Limits {
    bulk_bytes: 50,
    array_count: 20,
    inline_bytes: 24,
};

proptest! {
    #![proptest_config(config(2000))]

    #[test]
    fn noise_never_panics_and_fragmentation_has_no_effect(input in noise(), cuts in prop::collection::vec(0usize..400, 0..6)) {
        for limits in [LIMITS, SMALL] {
            let whole = decode(&input, [], &limits);
            prop_assert_eq!(&whole, &decode(&input, 0..input.len(), &limits));
            let mut cuts: Vec<usize> = cuts.iter().map(|cut| cut % (input.len() + 1)).collect();
            cuts.sort_unstable();
            prop_assert_eq!(&whole, &decode(&input, cuts, &limits));
        }
    }

    #[test]
    fn requests_round_trip(requests in prop::collection::vec(request(), 0..5)) {
        let input: Vec<u8> = requests.iter().flat_map(|request| encode(request)).collect();
        let whole = decode(&input, [], &LIMITS);
        prop_assert_eq!((&whole.commands, whole.left, whole.error), (&requests, 0, None));
        prop_assert_eq!(&whole, &decode(&input, 0..input.len(), &LIMITS));
    }

    #[test]
    fn damaged_requests_never_panic(
        requests in prop::collection::vec(request(), 1..4),
        damage in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>(), 0..3u8), 1..4),
    ) {
        let mut input: Vec<u8> = requests.iter().flat_map(|request| encode(request)).collect();
        for (offset, byte, kind) in damage {
            if input.is_empty() {
                break;
            }
            let offset = offset.index(input.len());
            match kind {
                0 => input[offset] = byte,
                1 => { input.remove(offset); }
                _ => input.insert(offset, byte),
            }
        }
        for limits in [LIMITS, SMALL] {
            prop_assert_eq!(decode(&input, [], &limits), decode(&input, 0..input.len(), &limits));
        }
    }
}
