//! Fuzzes the glob matcher of KEYS and SCAN against a reference implementation, and the integer parsers.

use idem_protocol::command::args::{Glob, parse_i64, parse_u64};

use super::bytes::byte;

/// The input is the pattern length, the pattern and the text. The whole input is also parsed as an integer.
///
/// # Panics
/// When the matcher or an integer parser is wrong.
pub fn glob(mut data: &[u8]) {
    number(data);
    let length = usize::from(byte(&mut data)).min(data.len());
    let (pattern, text) = data.split_at(length);
    let matches = Glob::new(pattern, false).matches(text);
    assert_eq!(
        matches,
        reference_matches(pattern, text),
        "{pattern:02x?} on {text:02x?}"
    );
    // For patterns without classes, ignoring case can only add matches.
    if !pattern.contains(&b'[') {
        assert!(!matches || Glob::new(pattern, true).matches(text));
    }
    Glob::new(pattern, true).matches(text);
}

/// The parsers accept only the canonical spelling of an integer.
fn number(text: &[u8]) {
    if let Some(value) = parse_i64(text) {
        assert_eq!(value.to_string().as_bytes(), text);
    }
    if let Some(value) = parse_u64(text) {
        assert_eq!(value.to_string().as_bytes(), text);
    }
}

/// The reference matcher. It uses dynamic programming, so it cannot share a backtracking bug with the real matcher.
fn reference_matches(mut pattern: &[u8], text: &[u8]) -> bool {
    // matched[n]: the pattern so far matches the first n bytes.
    let mut matched = vec![false; text.len() + 1];
    matched[0] = true;
    while let Some((&first, rest)) = pattern.split_first() {
        if first == b'*' {
            let mut any = false;
            for slot in &mut matched {
                any |= *slot;
                *slot = any;
            }
            pattern = rest;
            continue;
        }
        let (token, after) = match (first, rest) {
            (b'?', _) => (Token::Any, rest),
            (b'\\', [byte, after @ ..]) => (Token::Byte(*byte), after),
            (b'[', _) => class(rest),
            _ => (Token::Byte(first), rest),
        };
        let mut next = vec![false; matched.len()];
        for (at, byte) in text.iter().enumerate() {
            next[at + 1] = matched[at] && token.accepts(*byte);
        }
        matched = next;
        pattern = after;
    }
    matched[text.len()]
}

enum Token {
    Any,
    Byte(u8),
    Class { negated: bool, ranges: Vec<(u8, u8)> },
}

impl Token {
    fn accepts(&self, byte: u8) -> bool {
        match self {
            Token::Any => true,
            Token::Byte(literal) => *literal == byte,
            Token::Class { negated, ranges } => {
                ranges.iter().any(|(low, high)| (*low..=*high).contains(&byte)) != *negated
            }
        }
    }
}

/// Parses a character class after its `[`. An unclosed class extends to the end of the pattern.
fn class(rest: &[u8]) -> (Token, &[u8]) {
    let (negated, mut rest) = match rest {
        [b'^', after @ ..] => (true, after),
        _ => (false, rest),
    };
    let mut ranges = Vec::new();
    loop {
        match rest {
            [] => break,
            [b']', after @ ..] => {
                rest = after;
                break;
            }
            [b'\\', byte, after @ ..] => {
                ranges.push((*byte, *byte));
                rest = after;
            }
            [low, b'-', high, after @ ..] => {
                ranges.push((*low.min(high), *low.max(high)));
                rest = after;
            }
            [byte, after @ ..] => {
                ranges.push((*byte, *byte));
                rest = after;
            }
        }
    }
    (Token::Class { negated, ranges }, rest)
}
