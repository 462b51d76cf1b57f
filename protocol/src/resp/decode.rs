//! An incremental request decoder.
//!
//! ```text
//! Start ─ '*' ─▶ Count ─ "*n\r\n" ─▶ BulkLine ─ "$len\r\n" ─▶ BulkBody ─ bytes "\r\n" ─▶ … n times ─▶ Done
//!   └─── else ─▶ Inline ─ line ─▶ Done                     any of them ─ error ─▶ Failed
//! ```
//!
//! The caller owns the bytes, and the decoder stores its position in them. Each [`Decoder::step`] receives all bytes of
//! the current command so far and resumes at that position. A fragmented command therefore costs linear time.
//!
//! The decoder reuses its list of argument ranges, so it normally does not allocate. The list grows when a complete
//! argument arrives, never from a declared count.

use super::args::{Args, Range};
use super::error::ProtocolError;
use super::inline;
use super::number::parse_i64;

/// The capacity that a decoder keeps between commands. One command with a million arguments must not pin 8 MB.
const RETAINED_RANGES: usize = 1024;
const RETAINED_TEXT_BYTES: usize = 4096;

/// Bounds on one request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// The longest argument, in bytes (`proto-max-bulk-len`).
    pub bulk_bytes: usize,
    /// The maximum number of arguments, including the name.
    pub array_count: usize,
    /// The longest inline command, and the longest line with a count or length, in bytes without the line end.
    pub inline_bytes: usize,
}

impl Limits {
    /// More arguments than any command needs.
    pub const ARRAY_COUNT_MAX: usize = 1_048_576;
    /// Redis's bound.
    pub const INLINE_BYTES: usize = 64 * 1024;

    /// The usual bounds with the given longest argument.
    pub const fn with_bulk_bytes(bulk_bytes: usize) -> Limits {
        Limits {
            bulk_bytes,
            array_count: Limits::ARRAY_COUNT_MAX,
            inline_bytes: Limits::INLINE_BYTES,
        }
    }
}

/// The result of [`Decoder::step`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DecodeStep {
    /// A complete command. [`Decoder::args`] returns its arguments until the next step.
    Command {
        /// Bytes of the command, from the first byte of the input.
        consumed: usize,
    },
    /// An empty request, which gets no reply: a blank line, `*0` or `*-1`.
    Empty {
        /// Bytes to drop from the front of the input.
        consumed: usize,
    },
    /// The command is not complete.
    NeedMore {
        /// A lower bound of the missing bytes, at least 1. The client controls this number, so do not allocate by it.
        at_least: usize,
    },
    /// The input is invalid. Every later step returns the same error.
    Error(ProtocolError),
}

/// Splits one connection's input into commands.
#[derive(Debug, Default)]
pub struct Decoder {
    state: State,
    /// The offset at which the search for a line end resumes.
    position: usize,
    /// Arguments still to come.
    missing: usize,
    /// The arguments found so far, as ranges of the input, or of `text` for an inline command.
    ranges: Vec<Range>,
    /// The unescaped words of an inline command.
    text: Vec<u8>,
    inline: bool,
}

#[derive(Debug, Default, Clone, Copy)]
enum State {
    #[default]
    Start,
    Inline,
    Count,
    BulkLine {
        start: usize,
    },
    BulkBody {
        start: usize,
        end: usize,
    },
    Done,
    Failed(ProtocolError),
}

impl Decoder {
    /// Creates a decoder without allocating.
    pub fn new() -> Decoder {
        Decoder::default()
    }

    /// Continues decoding. `input` must hold all bytes received since the start of the current command.
    ///
    /// After `Command` or `Empty`, the caller must advance the input by `consumed` bytes.
    pub fn step(&mut self, input: &[u8], limits: &Limits) -> DecodeStep {
        match self.advance(input, limits) {
            Ok(step) => step,
            Err(error) => {
                self.state = State::Failed(error);
                self.ranges = Vec::new();
                self.text = Vec::new();
                DecodeStep::Error(error)
            }
        }
    }

    /// The arguments of the command that the last step returned, or an empty list. `input` must be that step's input.
    pub fn args<'a>(&'a self, input: &'a [u8]) -> Args<'a> {
        let complete = matches!(self.state, State::Done);
        let ranges = if complete { self.ranges.as_slice() } else { &[] };
        Args::positions(if self.inline { &self.text } else { input }, ranges)
    }

    /// Heap bytes that this decoder holds, for the accounting of client buffers.
    pub fn held_bytes(&self) -> usize {
        self.ranges.capacity() * size_of::<Range>() + self.text.capacity()
    }

    fn advance(&mut self, input: &[u8], limits: &Limits) -> Result<DecodeStep, ProtocolError> {
        loop {
            match self.state {
                State::Failed(error) => return Err(error),
                State::Done => self.begin(),
                State::Start => match input.first() {
                    None => return Ok(DecodeStep::NeedMore { at_least: 1 }),
                    Some(b'*') => {
                        if let Some(consumed) = self.whole_command(input, limits) {
                            self.state = State::Done;
                            return Ok(DecodeStep::Command { consumed });
                        }
                        self.ranges.clear();
                        self.position = 1;
                        self.state = State::Count;
                    }
                    Some(_) => self.state = State::Inline,
                },
                State::Inline => {
                    let too_long = ProtocolError::InlineTooLong;
                    let Some(newline) = self.find(b'\n', 0, input, limits, too_long)? else {
                        return Ok(DecodeStep::NeedMore { at_least: 1 });
                    };
                    return self.finish_inline(input, newline);
                }
                State::Count => {
                    let (invalid, too_long) = (
                        ProtocolError::InvalidMultibulkLength,
                        ProtocolError::CountLineTooLong,
                    );
                    let Some(end) = self.line_end(0, input, limits, too_long, invalid)? else {
                        return Ok(DecodeStep::NeedMore { at_least: 1 });
                    };
                    let count = input.get(1..end).and_then(parse_i64).ok_or(invalid)?;
                    if count <= 0 {
                        // Redis treats every negative count as an empty command, not only -1.
                        self.state = State::Done;
                        self.ranges.clear();
                        return Ok(DecodeStep::Empty { consumed: end + 2 });
                    }
                    let count = usize::try_from(count).map_err(|_| invalid)?;
                    if count > limits.array_count {
                        return Err(invalid);
                    }
                    self.missing = count;
                    self.begin_bulk(end + 2);
                }
                State::BulkLine { start } => {
                    match input.get(start) {
                        None => return Ok(DecodeStep::NeedMore { at_least: 1 }),
                        Some(b'$') => {}
                        Some(&other) => return Err(ProtocolError::ExpectedBulk(other)),
                    }
                    let (invalid, too_long) =
                        (ProtocolError::InvalidBulkLength, ProtocolError::BulkLineTooLong);
                    let Some(end) = self.line_end(start, input, limits, too_long, invalid)? else {
                        return Ok(DecodeStep::NeedMore { at_least: 1 });
                    };
                    let length = input.get(start + 1..end).and_then(parse_i64).ok_or(invalid)?;
                    let length = usize::try_from(length).map_err(|_| invalid)?;
                    if length > limits.bulk_bytes {
                        return Err(invalid);
                    }
                    let start = end + 2;
                    let end = start.checked_add(length).ok_or(ProtocolError::RequestTooLong)?;
                    // Include the trailing CRLF, so that no later sum overflows.
                    if u32::try_from(end).is_err() || end.checked_add(2).is_none() {
                        return Err(ProtocolError::RequestTooLong);
                    }
                    self.state = State::BulkBody { start, end };
                }
                State::BulkBody { start, end } => {
                    if input.len() < end + 2 {
                        return Ok(DecodeStep::NeedMore {
                            at_least: end + 2 - input.len(),
                        });
                    }
                    if input.get(end..end + 2) != Some(b"\r\n") {
                        return Err(ProtocolError::ExpectedLineEnd);
                    }
                    let (start, stop) = (u32::try_from(start), u32::try_from(end));
                    let (Ok(start), Ok(stop)) = (start, stop) else {
                        return Err(ProtocolError::RequestTooLong);
                    };
                    self.ranges.push(Range { start, end: stop });
                    self.missing -= 1;
                    if self.missing == 0 {
                        self.state = State::Done;
                        return Ok(DecodeStep::Command { consumed: end + 2 });
                    }
                    self.begin_bulk(end + 2);
                }
            }
        }
    }

    /// The fast path for a valid command that has arrived completely and has only short arguments. Returns its length.
    /// The state machine handles all other input and reports all errors.
    fn whole_command(&mut self, input: &[u8], limits: &Limits) -> Option<usize> {
        let (count, mut rest) = short_header(b'*', input)?;
        if !(1..=limits.array_count).contains(&count) || limits.inline_bytes < "$999".len() {
            return None;
        }
        for _ in 0..count {
            let (length, body) =
                short_header(b'$', rest).filter(|&(length, _)| length <= limits.bulk_bytes)?;
            rest = body.get(length..)?.strip_prefix(b"\r\n")?;
            let start = input.len() - body.len();
            self.ranges.push(Range {
                start: u32::try_from(start).ok()?,
                end: u32::try_from(start + length).ok()?,
            });
        }
        Some(input.len() - rest.len())
    }

    /// Resets the state for the next command and releases excess capacity.
    fn begin(&mut self) {
        self.state = State::Start;
        self.position = 0;
        self.inline = false;
        self.ranges.clear();
        self.text.clear();
        if self.ranges.capacity() > RETAINED_RANGES {
            self.ranges.shrink_to(RETAINED_RANGES);
        }
        if self.text.capacity() > RETAINED_TEXT_BYTES {
            self.text.shrink_to(RETAINED_TEXT_BYTES);
        }
    }

    fn begin_bulk(&mut self, start: usize) {
        self.state = State::BulkLine { start };
        self.position = start;
    }

    fn finish_inline(&mut self, input: &[u8], newline: usize) -> Result<DecodeStep, ProtocolError> {
        let line = input.get(..newline).unwrap_or_default();
        let line = line.strip_suffix(b"\r").unwrap_or(line);
        inline::split(line, &mut self.text, &mut self.ranges)?;
        self.inline = true;
        self.state = State::Done;
        let consumed = newline + 1;
        Ok(if self.ranges.is_empty() {
            DecodeStep::Empty { consumed }
        } else {
            DecodeStep::Command { consumed }
        })
    }

    /// The offset of the CRLF that ends the line at `start`.
    fn line_end(
        &mut self,
        start: usize,
        input: &[u8],
        limits: &Limits,
        too_long: ProtocolError,
        invalid: ProtocolError,
    ) -> Result<Option<usize>, ProtocolError> {
        let Some(end) = self.find(b'\r', start, input, limits, too_long)? else {
            return Ok(None);
        };
        match input.get(end + 1) {
            None => Ok(None),
            Some(b'\n') => Ok(Some(end)),
            Some(_) => Err(invalid),
        }
    }

    /// Finds the next `byte` within the line limit from `start`, resuming the previous search. The result does not
    /// depend on how the input was fragmented.
    fn find(
        &mut self,
        byte: u8,
        start: usize,
        input: &[u8],
        limits: &Limits,
        too_long: ProtocolError,
    ) -> Result<Option<usize>, ProtocolError> {
        let last = start.saturating_add(limits.inline_bytes);
        let window_end = input.len().min(last.saturating_add(1));
        let window = input.get(self.position..window_end).unwrap_or_default();
        if let Some(offset) = memchr::memchr(byte, window) {
            self.position += offset;
            return Ok(Some(self.position));
        }
        self.position = self.position.max(window_end);
        if input.len() > last {
            Err(too_long)
        } else {
            Ok(None)
        }
    }
}

/// Parses a line of `kind` and a number below 1000. Returns the number and the bytes after the line.
#[inline]
fn short_header(kind: u8, input: &[u8]) -> Option<(usize, &[u8])> {
    let digit = |byte: &u8| byte.is_ascii_digit().then(|| usize::from(byte - b'0'));
    match input.strip_prefix(&[kind])? {
        [a, b'\r', b'\n', rest @ ..] => Some((digit(a)?, rest)),
        [b'0', ..] => None,
        [a, b, b'\r', b'\n', rest @ ..] => Some((digit(a)? * 10 + digit(b)?, rest)),
        [a, b, c, b'\r', b'\n', rest @ ..] => Some((digit(a)? * 100 + digit(b)? * 10 + digit(c)?, rest)),
        _ => None,
    }
}
