//! The tokenizer for case files: bare words, and quoted strings with an optional repeat count.

use idem_protocol::escape::unescape;

/// A cursor in one line.
#[derive(Clone, Copy, Debug)]
pub(super) struct Reader<'a> {
    rest: &'a str,
}

impl<'a> Reader<'a> {
    pub(super) fn new(text: &'a str) -> Self {
        Reader { rest: text.trim() }
    }

    pub(super) fn at_end(&self) -> bool {
        self.rest.is_empty()
    }

    /// Consumes the rest of the line.
    pub(super) fn rest(&mut self) -> &'a str {
        std::mem::take(&mut self.rest)
    }

    /// Consumes `token` if it comes next.
    pub(super) fn take(&mut self, token: &str) -> bool {
        match self.rest.strip_prefix(token) {
            Some(rest) => {
                self.rest = rest.trim_start();
                true
            }
            None => false,
        }
    }

    /// Consumes the characters that satisfy `predicate`, and the whitespace after them.
    pub(super) fn take_while(&mut self, predicate: impl Fn(char) -> bool) -> &'a str {
        let end = self.rest.find(|c| !predicate(c)).unwrap_or(self.rest.len());
        let (word, rest) = self.rest.split_at(end);
        self.rest = rest.trim_start();
        word
    }

    /// Parses `"bytes"` or `"bytes"*N`, with the escapes of [`unescape`]. A quote inside is written `\x22`.
    pub(super) fn quoted(&mut self) -> Result<Vec<u8>, String> {
        let inner = self
            .rest
            .strip_prefix('"')
            .ok_or_else(|| format!("a quote is missing at `{}`", self.rest))?;
        let (text, rest) = inner
            .split_once('"')
            .ok_or_else(|| format!("no closing quote in `{inner}`"))?;
        let bytes = unescape(text).map_err(|error| error.to_string())?;
        self.rest = rest;
        if !rest.starts_with('*') {
            self.rest = rest.trim_start();
            return Ok(bytes);
        }
        self.rest = &rest[1..];
        let count: usize = self
            .take_while(|c| c.is_ascii_digit())
            .parse()
            .map_err(|_| "expected a count after `*`")?;
        Ok(bytes.repeat(count))
    }

    /// Parses a quoted string or a bare word. Both may contain escapes.
    pub(super) fn argument(&mut self) -> Result<Vec<u8>, String> {
        if self.rest.starts_with('"') {
            return self.quoted();
        }
        unescape(self.take_while(|c| !c.is_whitespace())).map_err(|error| error.to_string())
    }
}
