//! Redis glob patterns: `*`, `?`, `[abc]`, `[a-z]`, `[^a]`, and `\` to escape a byte. An unclosed class extends to the
//! end of the pattern. Matching is byte-wise.
//!
//! A pattern is compiled once, so each token matches a byte in constant time. Reparsing a 1,000-byte class for each
//! byte of a million keys would block the server for half a minute.
//!
//! The matcher backtracks only to the last star. It takes O(n · min(n, m)) for a text of n bytes and a pattern of m
//! bytes. A recursive matcher could take exponential time. That is still seconds for a long text, so the SCAN commands
//! bound the work of a step with [`Glob::matches_within`]. KEYS and the other callers use [`Glob::matches`], which has no bound.

/// A compiled pattern. Uses up to 40 bytes per pattern byte.
#[derive(Debug, Clone)]
pub struct Glob {
    tokens: Vec<Token>,
    ignore_case: bool,
}

#[derive(Debug, Clone)]
enum Token {
    /// Zero or more bytes.
    Star,
    /// Any one byte.
    Any,
    /// This byte, after case folding.
    Byte(u8),
    /// A byte of this set, after case folding.
    Class(ByteSet),
}

impl Glob {
    /// Compiles `pattern`. Every byte string is a valid pattern.
    pub fn new(pattern: &[u8], ignore_case: bool) -> Glob {
        let fold = |byte| folded(byte, ignore_case);
        // A pattern has at most one token per byte. Growth by doubling could allocate twice that.
        let mut tokens = Vec::with_capacity(pattern.len());
        let mut rest = pattern;
        loop {
            let (token, after) = match rest {
                [] => break,
                [b'*', after @ ..] => (Token::Star, after),
                [b'?', after @ ..] => (Token::Any, after),
                [b'[', class @ ..] => {
                    let (set, after) = read_class(class, fold);
                    (Token::Class(set), after)
                }
                [b'\\', literal, after @ ..] | [literal, after @ ..] => (Token::Byte(fold(*literal)), after),
            };
            // Consecutive stars are equivalent to one.
            if !matches!((tokens.last(), &token), (Some(Token::Star), Token::Star)) {
                tokens.push(token);
            }
            rest = after;
        }
        Glob { tokens, ignore_case }
    }

    /// Whether the whole of `text` matches.
    pub fn matches(&self, text: &[u8]) -> bool {
        let mut unlimited = usize::MAX;
        self.matches_within(text, &mut unlimited) == Some(true)
    }

    /// Like [`Glob::matches`], but pays from `budget` for each byte that a failed attempt has compared. Returns `None` if the
    /// budget does not suffice.
    #[inline]
    pub fn matches_within(&self, text: &[u8], budget: &mut usize) -> Option<bool> {
        let (mut at, mut seen) = (0, 0);
        // The backtrack point: the token after the last star, and the text offset at which that star's match ends.
        let mut retry: Option<(usize, usize)> = None;
        loop {
            let token = self.tokens.get(at);
            if let Some(Token::Star) = token {
                at += 1;
                if at == self.tokens.len() {
                    return Some(true);
                }
                retry = Some((at, seen));
                continue;
            }
            let Some(byte) = text.get(seen) else {
                // The text is exhausted, so extending a star cannot satisfy the remaining tokens.
                return Some(token.is_none());
            };
            if token.is_some_and(|token| token.accepts(folded(*byte, self.ignore_case))) {
                at += 1;
                seen += 1;
            } else if let Some((after_star, taken)) = retry {
                *budget = budget.checked_sub(seen - taken + 1)?;
                at = after_star;
                seen = taken + 1;
                retry = Some((after_star, seen));
            } else {
                return Some(false);
            }
        }
    }
}

impl Token {
    /// Whether the token matches a case-folded byte.
    fn accepts(&self, byte: u8) -> bool {
        match self {
            // `Glob::matches_within` handles stars before it calls this.
            Token::Star => false,
            Token::Any => true,
            Token::Byte(own) => *own == byte,
            Token::Class(set) => set.contains(byte),
        }
    }
}

fn folded(byte: u8, ignore_case: bool) -> u8 {
    if ignore_case {
        byte.to_ascii_lowercase()
    } else {
        byte
    }
}

/// Parses the class after `[`. Returns its byte set and the pattern after `]`.
fn read_class(class: &[u8], fold: impl Fn(u8) -> u8) -> (ByteSet, &[u8]) {
    let (inverted, mut rest) = match class {
        [b'^', rest @ ..] => (true, rest),
        rest => (false, rest),
    };
    let mut set = ByteSet::default();
    let after = loop {
        rest = match rest {
            [] => break rest,
            [b']', after @ ..] => break after,
            [b'\\', literal, after @ ..] => {
                set.insert(fold(*literal));
                after
            }
            [low, b'-', high, after @ ..] => {
                let (low, high) = (fold(*low.min(high)), fold(*low.max(high)));
                (low..=high).for_each(|byte| set.insert(byte));
                after
            }
            [literal, after @ ..] => {
                set.insert(fold(*literal));
                after
            }
        };
    };
    (if inverted { set.inverted() } else { set }, after)
}

/// A set of bytes: a bit for each.
#[derive(Debug, Clone, Default)]
struct ByteSet([u64; 4]);

impl ByteSet {
    fn insert(&mut self, byte: u8) {
        self.0[usize::from(byte >> 6)] |= 1 << (byte & 63);
    }

    fn contains(&self, byte: u8) -> bool {
        self.0[usize::from(byte >> 6)] >> (byte & 63) & 1 == 1
    }

    fn inverted(self) -> ByteSet {
        ByteSet(self.0.map(|bits| !bits))
    }
}
