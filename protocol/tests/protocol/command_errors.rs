//! Command resolution, error texts and argument parsers.

use idem_protocol::command::args::{Glob, is, parse_i64, parse_i64_in, parse_u64};
use idem_protocol::command::{self, Flags, SubcommandId, errors};
use idem_protocol::resp::Args;
use proptest::prelude::*;
use proptest::test_runner::{Config, RngSeed};

/// `expected` is the resolved command name or the error text.
fn check(call: &[&str], expected: &str) {
    let bytes: Vec<&[u8]> = call.iter().map(|argument| argument.as_bytes()).collect();
    let found = match command::resolve(Args::from(bytes.as_slice())) {
        Ok(route) => route.full_name().to_owned(),
        Err(text) => text.into_owned(),
    };
    assert_eq!(found, expected, "{call:?}");
}

#[test]
fn resolves_commands_or_returns_the_redis_error() {
    check(&["get", "k"], "get");
    check(&["GET"], "ERR wrong number of arguments for 'get' command");
    check(
        &["GET", "a", "b"],
        "ERR wrong number of arguments for 'get' command",
    );
    check(&["DEL", "a", "b", "c"], "del");
    check(&["DEL"], "ERR wrong number of arguments for 'del' command");
    check(&["CLIENT"], "ERR wrong number of arguments for 'client' command");
    check(&["client", "SetName", "x"], "client|setname");
    check(
        &["client", "setname"],
        "ERR wrong number of arguments for 'client|setname' command",
    );
    check(
        &["client", "Foo", "x"],
        "ERR unknown subcommand 'Foo'. Try CLIENT HELP.",
    );
    check(&["COMMAND"], "command");
    check(&["command", "docs", "get"], "command|docs");
    check(
        &["command", "getkeys"],
        "ERR wrong number of arguments for 'command|getkeys' command",
    );
    check(
        &["command", "get"],
        "ERR unknown subcommand 'get'. Try COMMAND HELP.",
    );
}

/// The action is argument 2, so a key can have the name of an action.
#[test]
fn resolves_idem_actions() {
    check(&["IDEM", "k", "begin", "f", "o", "1000"], "idem|begin");
    check(
        &["IDEM", "k", "begin", "f", "o", "1000", "HOLD", "1"],
        "idem|begin",
    );
    check(&["idem", "begin", "COMPLETE", "f", "o", ""], "idem|complete");
    check(&["idem", "k", "Abort", "f", "o"], "idem|abort");
    check(&["idem", "k", "INSPECT"], "idem|inspect");
    check(&["idem", "help", "INSPECT"], "idem|inspect");
    check(&["idem", "Help"], "idem|help");
    check(
        &["idem", "k", "help"],
        "ERR wrong number of arguments for 'idem|help' command",
    );
    check(&["idem"], "ERR wrong number of arguments for 'idem' command");
    check(&["idem", "k"], "ERR wrong number of arguments for 'idem' command");
    check(
        &["idem", "begin"],
        "ERR wrong number of arguments for 'idem' command",
    );
    check(
        &["idem", "k", "begin"],
        "ERR wrong number of arguments for 'idem|begin' command",
    );
    check(
        &["idem", "k", "begin", "f", "o"],
        "ERR wrong number of arguments for 'idem|begin' command",
    );
    check(
        &["idem", "k", "abort", "f", "o", "r"],
        "ERR wrong number of arguments for 'idem|abort' command",
    );
    check(
        &["idem", "k", "inspect", "x"],
        "ERR wrong number of arguments for 'idem|inspect' command",
    );
    let unknown = "ERR syntax error: the action must be BEGIN, COMPLETE, ABORT, EXTEND or INSPECT";
    check(&["idem", "k", "renew", "f", "o"], unknown);
    check(&["idem", "k", ""], unknown);
}

#[test]
fn routes_carry_the_flags_of_the_action() {
    let call: &[&[u8]] = &[b"idem", b"k", b"inspect"];
    let route = command::resolve(Args::from(call)).expect("an action");
    assert_eq!(
        route.subcommand.map(|sub| sub.id),
        Some(SubcommandId::IdemInspect)
    );
    assert!(route.flags().contains(Flags::READONLY) && !route.flags().contains(Flags::WRITE));
    assert_eq!(route.categories().to_string(), "@read @write");
}

#[test]
fn unknown_command_errors_truncate_their_arguments() {
    check(&["foo"], "ERR unknown command 'foo', with args beginning with: ");
    check(
        &["FOO", "a", "b c", ""],
        "ERR unknown command 'FOO', with args beginning with: 'a' 'b c' '' ",
    );
    check(&[], "ERR unknown command '', with args beginning with: ");
    // The first argument uses up the 128 bytes, so the second is omitted.
    let (long, cut) = ("x".repeat(1000), "x".repeat(128));
    check(
        &[&long, &long, "b"],
        &format!("ERR unknown command '{cut}', with args beginning with: '{cut}' "),
    );
    let part = "y".repeat(100);
    let rest = "x".repeat(25);
    check(
        &["foo", &part, &long, "b"],
        &format!("ERR unknown command 'foo', with args beginning with: '{part}' '{rest}' "),
    );
    let many = vec!["z"; 1000];
    let text = errors_of(&many);
    assert!(text.len() < 256 && text.ends_with("'z' "), "{text}");
}

fn errors_of(call: &[&str]) -> String {
    let bytes: Vec<&[u8]> = call.iter().map(|argument| argument.as_bytes()).collect();
    errors::unknown_command(Args::from(bytes.as_slice())).into_owned()
}

/// Whatever a client sends, an error is one short line of valid text without control characters.
#[test]
fn quoted_bytes_are_sanitized() {
    let call: &[&[u8]] = &[b"a\r\nb\x1b[31m\0", b"\xff\xfe\x80", b"\n"];
    assert_eq!(
        errors::unknown_command(Args::from(call)),
        "ERR unknown command 'a  b\u{fffd}[31m\u{fffd}', with args beginning with: '\u{fffd}\u{fffd}\u{fffd}' ' ' "
    );
    let client = command::lookup(b"client").expect("a container");
    let text = errors::unknown_subcommand(client, &[b'\r'; 500]);
    assert_eq!(
        text,
        format!("ERR unknown subcommand '{}'. Try CLIENT HELP.", " ".repeat(128))
    );
    // Truncation splits a multi-byte character.
    let word = [&[b'x'; 127][..], "é".as_bytes()].concat();
    assert!(errors::unknown_subcommand(client, &word).contains("x\u{fffd}'"));
}

#[test]
fn fixed_texts() {
    let texts = [
        (errors::syntax(), "ERR syntax error"),
        (
            errors::not_an_integer(),
            "ERR value is not an integer or out of range",
        ),
        (
            errors::wrong_type(),
            "WRONGTYPE Operation against a key holding the wrong kind of value",
        ),
        (
            errors::invalid_expire_time("set"),
            "ERR invalid expire time in 'set' command",
        ),
        (errors::database_out_of_range(), "ERR DB index is out of range"),
        (errors::invalid_cursor(), "ERR invalid cursor"),
    ];
    for (found, expected) in texts {
        assert_eq!(found, expected);
    }
}

#[test]
fn integers_have_one_spelling() {
    let good = [
        ("0", 0),
        ("1", 1),
        ("-1", -1),
        ("10", 10),
        ("604800000", 604_800_000),
        ("999999999999999999", 999_999_999_999_999_999),
        ("1000000000000000000", 1_000_000_000_000_000_000),
        ("9223372036854775807", i64::MAX),
        ("-9223372036854775808", i64::MIN),
    ];
    for (text, value) in good {
        assert_eq!(parse_i64(text.as_bytes()), Some(value), "{text}");
    }
    let bad = [
        "",
        "-",
        "+1",
        " 1",
        "1 ",
        "01",
        "-01",
        "00",
        "-0",
        "--1",
        "1-",
        "1.0",
        "1e3",
        "0x10",
        "1_000",
        "1\0",
        "١",
        "9223372036854775808",
        "-9223372036854775809",
        "18446744073709551616",
        "99999999999999999999999999",
    ];
    for text in bad {
        assert_eq!(parse_i64(text.as_bytes()), None, "{text}");
    }
    assert_eq!(parse_i64_in(b"7", 1..=7), Some(7));
    assert_eq!(parse_i64_in(b"8", 1..=7), None);
    assert_eq!(parse_u64(b"18446744073709551615"), Some(u64::MAX));
    for text in ["18446744073709551616", "-1", "01", ""] {
        assert_eq!(parse_u64(text.as_bytes()), None, "{text}");
    }
    assert!(is(b"kEEpTtl", "KEEPTTL") && !is(b"keepttl ", "KEEPTTL") && !is(b"", "X"));
}

#[test]
fn patterns() {
    let check = |pattern: &str, yes: &[&str], no: &[&str]| {
        for (texts, expected) in [(yes, true), (no, false)] {
            for text in texts {
                assert_eq!(
                    Glob::new(pattern.as_bytes(), false).matches(text.as_bytes()),
                    expected,
                    "{pattern} {text}"
                );
            }
        }
    };
    check("", &[""], &["a"]);
    check("*", &["", "a", "abc"], &[]);
    check("a*", &["a", "ab"], &["", "b", "ba"]);
    check("*a", &["a", "ba", "aa"], &["", "ab"]);
    check("a*b*c", &["abc", "aXbXc", "abbcc"], &["ab", "acb", "abcd"]);
    check("a?c", &["abc", "a?c"], &["ac", "abbc"]);
    check("[abc]x", &["ax", "cx"], &["dx", "x", "abcx"]);
    check("[a-c]", &["a", "b", "c"], &["d", "-", ""]);
    check("[c-a]", &["b"], &["d"]);
    check("[^a-c]", &["d", "^"], &["a", ""]);
    check("[\\]]", &["]"], &["\\", "a"]);
    check("[ab", &["a", "b"], &["c", "[ab"]);
    check("\\*", &["*"], &["a", "\\*"]);
    check("a\\", &["a\\"], &["a"]);
    check("idem:http:*{*}", &["idem:http:v1:{ab}"], &["idem:http:v1:"]);
    assert!(Glob::new(b"GeT*", true).matches(b"gEtex") && !Glob::new(b"GeT*", false).matches(b"gEtex"));
    assert!(Glob::new(b"[A-C]", true).matches(b"b") && Glob::new(b"\\A", true).matches(b"a"));
    // This would time out if the matcher parsed the class again for each byte of the text.
    let class = [b"*[".as_slice(), &b"!".repeat(1 << 20)].concat();
    assert!(!Glob::new(&class, false).matches(&b"a".repeat(1 << 20)));
    // This would take exponential time with a recursive matcher.
    assert!(!Glob::new(&b"*a".repeat(500), false).matches(&b"a".repeat(499)));
    let pattern = [&b"*a".repeat(200)[..], b"b"].concat();
    assert!(!Glob::new(&pattern, false).matches(&b"a".repeat(20_000)));
}

/// A slow recursive reference implementation.
fn plain_glob(pattern: &[u8], text: &[u8]) -> bool {
    match (pattern, text) {
        ([], text) => text.is_empty(),
        ([b'*', rest @ ..], text) => (0..=text.len()).any(|skip| plain_glob(rest, &text[skip..])),
        ([b'?', rest @ ..], [_, tail @ ..]) => plain_glob(rest, tail),
        ([byte, rest @ ..], [first, tail @ ..]) => byte == first && plain_glob(rest, tail),
        (_, []) => false,
    }
}

proptest! {
    #![proptest_config(Config {
        cases: 2000, failure_persistence: None, rng_seed: RngSeed::Fixed(0x1de4), ..Config::default()
    })]

    #[test]
    fn parse_i64_accepts_exactly_the_canonical_integers(value in any::<i64>(), text in "[-+ 0-9]{0,22}") {
        prop_assert_eq!(parse_i64(value.to_string().as_bytes()), Some(value));
        let canonical = text.parse::<i64>().ok().filter(|value| value.to_string() == text);
        prop_assert_eq!(parse_i64(text.as_bytes()), canonical);
    }

    #[test]
    fn stars_match_as_defined(pattern in "[ab?*]{0,8}", text in "[ab]{0,10}") {
        prop_assert_eq!(Glob::new(pattern.as_bytes(), false).matches(text.as_bytes()), plain_glob(pattern.as_bytes(), text.as_bytes()));
    }

    #[test]
    fn arbitrary_bytes_cause_no_panic_and_give_short_clean_errors(
        pattern in prop::collection::vec(prop_oneof![prop::sample::select(b"[]^-\\*?a".as_slice()), any::<u8>()], 0..20),
        text in prop::collection::vec(any::<u8>(), 0..200),
    ) {
        Glob::new(&pattern, true).matches(&text);
        let call: &[&[u8]] = &[&text, &pattern, &text];
        if let Err(error) = command::resolve(Args::from(call)) {
            prop_assert!(!error.chars().any(char::is_control));
            prop_assert!(error.len() <= 64 + 3 * 2 * 128 + 32);
        }
    }
}
