//! Reply encoding in both protocol versions, round trips, and invalid replies.

use std::borrow::Cow;

use idem_protocol::resp::Protocol::{self, Resp2, Resp3};
use idem_protocol::resp::ProtocolError;
use idem_protocol::resp::encode::{Reply, encode};
use idem_protocol::resp::value::{ReplyDecoder, Value};
use proptest::prelude::*;
use proptest::test_runner::{Config, RngSeed};
use smallvec::SmallVec;

fn bytes_of(reply: &Reply<'_>, protocol: Protocol) -> Vec<u8> {
    let mut out = Vec::new();
    encode(reply, protocol, &mut out);
    out
}

fn check(reply: Reply<'_>, resp2: &str, resp3: &str) {
    for (protocol, expected) in [(Resp2, resp2), (Resp3, resp3)] {
        let found = String::from_utf8_lossy(&bytes_of(&reply, protocol)).into_owned();
        assert_eq!(found, expected, "{reply:?} in {protocol:?}");
    }
}

#[test]
fn every_reply_in_both_versions() {
    check(Reply::Ok, "+OK\r\n", "+OK\r\n");
    check(Reply::Pong, "+PONG\r\n", "+PONG\r\n");
    check(Reply::Simple("string"), "+string\r\n", "+string\r\n");
    check(Reply::error("ERR no"), "-ERR no\r\n", "-ERR no\r\n");
    check(
        Reply::Int(i64::MIN),
        ":-9223372036854775808\r\n",
        ":-9223372036854775808\r\n",
    );
    check(Reply::Int(0), ":0\r\n", ":0\r\n");
    check(Reply::Bulk(b""), "$0\r\n\r\n", "$0\r\n\r\n");
    check(Reply::Bulk(b"a\r\nb"), "$4\r\na\r\nb\r\n", "$4\r\na\r\nb\r\n");
    check(Reply::Owned(b"ab".to_vec()), "$2\r\nab\r\n", "$2\r\nab\r\n");
    check(Reply::Null, "$-1\r\n", "_\r\n");
    check(Reply::NullArray, "*-1\r\n", "_\r\n");
    check(Reply::Bulks(SmallVec::new()), "*0\r\n", "*0\r\n");
    let completed = Reply::Bulks(SmallVec::from([b"completed".as_slice(), b"".as_slice()]));
    check(
        completed,
        "*2\r\n$9\r\ncompleted\r\n$0\r\n\r\n",
        "*2\r\n$9\r\ncompleted\r\n$0\r\n\r\n",
    );
    let nested = Reply::Array(vec![Reply::Int(1), Reply::Array(vec![Reply::Null])]);
    check(nested, "*2\r\n:1\r\n*1\r\n$-1\r\n", "*2\r\n:1\r\n*1\r\n_\r\n");
    let map = Reply::Map(vec![
        (Reply::text("a"), Reply::Int(1)),
        (Reply::text("b"), Reply::Int(1)),
    ]);
    check(
        map,
        "*4\r\n$1\r\na\r\n:1\r\n$1\r\nb\r\n:1\r\n",
        "%2\r\n$1\r\na\r\n:1\r\n$1\r\nb\r\n:1\r\n",
    );
    check(Reply::Set(vec![Reply::Int(1)]), "*1\r\n:1\r\n", "~1\r\n:1\r\n");
    check(Reply::Push(vec![Reply::Int(1)]), "*1\r\n:1\r\n", ">1\r\n:1\r\n");
    check(Reply::Verbatim("hi".into()), "$2\r\nhi\r\n", "=6\r\ntxt:hi\r\n");
    check(Reply::Verbatim(String::new()), "$0\r\n\r\n", "=4\r\ntxt:\r\n");
}

#[test]
fn lengths_of_one_to_four_digits() {
    for length in 0..=1001 {
        let text = "x".repeat(length);
        let encoded = format!("${length}\r\n{text}\r\n");
        check(Reply::text(&text), &encoded, &encoded);
    }
}

#[test]
fn doubles_are_short_and_exact() {
    let texts = [
        (0.0, "0"),
        (-0.0, "-0"),
        (3.0, "3"),
        (0.1, "0.1"),
        (-2.5, "-2.5"),
        (123_456_789_012.5, "123456789012.5"),
    ];
    for (value, text) in texts {
        check(
            Reply::Double(value),
            &format!("${}\r\n{text}\r\n", text.len()),
            &format!(",{text}\r\n"),
        );
    }
}

/// Quoted client input must not inject a second reply.
#[test]
fn line_ends_inside_lines_become_blanks() {
    check(
        Reply::error("ERR 'a\r\n+OK\r\n'"),
        "-ERR 'a  +OK  '\r\n",
        "-ERR 'a  +OK  '\r\n",
    );
    check(Reply::Simple("a\nb\rc"), "+a b c\r\n", "+a b c\r\n");
}

/// The value that a client should decode from `reply`.
fn expected(reply: &Reply<'_>, protocol: Protocol) -> Value {
    let resp3 = protocol == Resp3;
    let one_line = |text: &str| text.replace(['\r', '\n'], " ");
    let all = |items: &[Reply<'_>]| {
        items
            .iter()
            .map(|item| expected(item, protocol))
            .collect::<Vec<_>>()
    };
    match reply {
        Reply::Ok => Value::Simple("OK".into()),
        Reply::Pong => Value::Simple("PONG".into()),
        Reply::Simple(text) => Value::Simple(one_line(text)),
        Reply::Error(text) => Value::Error(one_line(text)),
        Reply::Int(value) => Value::Int(*value),
        Reply::Bulk(bytes) => Value::Bulk(bytes.to_vec()),
        Reply::Owned(bytes) => Value::Bulk(bytes.clone()),
        Reply::Null | Reply::NullArray => Value::Null,
        Reply::Bulks(strings) => Value::Array(strings.iter().map(|s| Value::Bulk(s.to_vec())).collect()),
        Reply::Array(items) => Value::Array(all(items)),
        Reply::Set(items) if resp3 => Value::Set(all(items)),
        Reply::Push(items) if resp3 => Value::Push(all(items)),
        Reply::Set(items) | Reply::Push(items) => Value::Array(all(items)),
        Reply::Frames(_) => unreachable!("the strategy does not generate Frames"),
        Reply::Map(pairs) => {
            let pairs = pairs
                .iter()
                .map(|(key, value)| (expected(key, protocol), expected(value, protocol)));
            if resp3 {
                Value::Map(pairs.collect())
            } else {
                Value::Array(pairs.flat_map(|(key, value)| [key, value]).collect())
            }
        }
        Reply::Double(value) if resp3 => Value::Double(*value),
        Reply::Double(value) => Value::Bulk(format!("{value}").into_bytes()),
        Reply::Verbatim(text) if resp3 => Value::Verbatim(text.clone()),
        Reply::Verbatim(text) => Value::Bulk(text.as_bytes().to_vec()),
    }
}

fn reply() -> impl Strategy<Value = Reply<'static>> {
    let texts = prop::sample::select(&["", "OK", "a b", "line\r\nends", "\u{e9}\u{1f980}"][..]);
    const STRINGS: &[&[u8]] = &[b"", b"x", b"\r\n", b"\0\xff\x80", b"$-1\r\n*3\r\n"];
    let strings = prop::sample::select(STRINGS);
    let leaf = prop_oneof![
        Just(Reply::Ok),
        Just(Reply::Pong),
        Just(Reply::Null),
        Just(Reply::NullArray),
        texts.clone().prop_map(Reply::Simple),
        "[A-Z]{1,9} [ -~\r\n]{0,30}".prop_map(|text| Reply::Error(Cow::Owned(text))),
        any::<i64>().prop_map(Reply::Int),
        strings.clone().prop_map(Reply::Bulk),
        prop::collection::vec(any::<u8>(), 0..200).prop_map(Reply::Owned),
        prop::collection::vec(strings, 0..4).prop_map(|strings| Reply::Bulks(strings.into())),
        (-1e15..1e15).prop_map(Reply::Double),
        texts.prop_map(|text| Reply::Verbatim(text.into())),
    ];
    leaf.prop_recursive(4, 60, 6, |inner| {
        let items = || prop::collection::vec(inner.clone(), 0..6);
        prop_oneof![
            items().prop_map(Reply::Array),
            items().prop_map(Reply::Set),
            items().prop_map(Reply::Push),
            prop::collection::vec((inner.clone(), inner.clone()), 0..4).prop_map(Reply::Map),
        ]
    })
}

/// Decodes all replies in `input`, received in chunks of `chunk` bytes.
fn decode(input: &[u8], chunk: usize) -> (Vec<Value>, Result<bool, ProtocolError>) {
    let mut decoder = ReplyDecoder::new();
    let mut values = Vec::new();
    for bytes in input.chunks(chunk.max(1)) {
        decoder.push(bytes);
        loop {
            match decoder.next() {
                Ok(Some(value)) => values.push(value),
                Ok(None) => break,
                Err(error) => {
                    assert_eq!(decoder.next(), Err(error), "an error is final");
                    return (values, Err(error));
                }
            }
        }
    }
    (values, Ok(decoder.in_reply()))
}

fn config(cases: u32) -> Config {
    Config {
        cases,
        failure_persistence: None,
        rng_seed: RngSeed::Fixed(0x1de3),
        ..Config::default()
    }
}

proptest! {
    #![proptest_config(config(600))]

    #[test]
    fn replies_round_trip(replies in prop::collection::vec(reply(), 0..4), chunk in 1usize..50) {
        for protocol in [Resp2, Resp3] {
            let input: Vec<u8> = replies.iter().flat_map(|reply| bytes_of(reply, protocol)).collect();
            let values: Vec<Value> = replies.iter().map(|reply| expected(reply, protocol)).collect();
            for chunk in [input.len(), 1, chunk] {
                prop_assert_eq!(decode(&input, chunk), (values.clone(), Ok(false)));
            }
        }
    }

    #[test]
    fn noise_never_panics_and_fragmentation_has_no_effect(
        pieces in prop::collection::vec(prop_oneof![
            6 => prop::sample::select(b"+-:$*_#,(!=~>%|\r\n0123456789tfx.e?".as_slice()).prop_map(|byte| vec![byte]),
            1 => any::<u8>().prop_map(|byte| vec![byte]),
            3 => Just(b"\r\n".to_vec()),
            1 => Just(b"*2\r\n:1\r\n$1\r\nk\r\n".to_vec()),
        ], 0..60),
        chunk in 1usize..20,
    ) {
        let input = pieces.concat();
        // NaN does not equal itself, so compare the debug output.
        let whole = format!("{:?}", decode(&input, input.len()));
        prop_assert_eq!(&whole, &format!("{:?}", decode(&input, 1)));
        prop_assert_eq!(&whole, &format!("{:?}", decode(&input, chunk)));
    }
}

#[test]
fn malformed_replies() {
    let too_deep = "*1\r\n".repeat(33);
    for input in [
        ":\r\n",
        ":x\r\n",
        ":1.5\r\n",
        "_x\r\n",
        "#t\r\n",
        ",x\r\n",
        "*-2\r\n",
        "$-2\r\n",
        "\r\n",
        "+a\n",
        "+a\rb\r\n",
        "$?\r\n",
        "=3\r\ntxt\r\n",
        "=5\r\ntextt\r\n",
        "$3\r\nabcd\r\n",
        "HTTP/1.1 400\r\n",
        &too_deep,
    ] {
        assert_eq!(
            decode(input.as_bytes(), 4),
            (vec![], Err(ProtocolError::MalformedReply)),
            "{input:?}"
        );
    }
}

#[test]
fn value_accessors() {
    let pairs = vec![(Value::Bulk(b"state".to_vec()), Value::Int(7))];
    let flat = Value::Array(vec![
        Value::Bulk(b"x".to_vec()),
        Value::Null,
        Value::Simple("state".into()),
        Value::Int(7),
    ]);
    for map in [Value::Map(pairs), flat] {
        assert_eq!(map.entry(b"state").and_then(Value::as_int), Some(7));
        assert_eq!(map.entry(b"7"), None);
    }
    assert_eq!(Value::Error("ERR x".into()).as_error(), Some("ERR x"));
    assert_eq!(Value::Error("ERR x".into()).as_bytes(), None);
    assert_eq!(
        Value::Set(vec![Value::Null]).as_items().map(<[Value]>::len),
        Some(1)
    );
}
