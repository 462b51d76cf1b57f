//! The borrowed argument list of one request.

/// The byte range of one argument. 32-bit offsets halve the memory; the decoder rejects requests of 4 GiB or more.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Range {
    pub(super) start: u32,
    pub(super) end: u32,
}

/// The arguments of one command, with the name as argument 0. Cheap to copy.
///
/// Borrows from a connection's query buffer through a [`Decoder`](super::decode::Decoder), or from a list of slices.
#[derive(Clone, Copy)]
pub struct Args<'a> {
    source: Source<'a>,
}

#[derive(Clone, Copy)]
enum Source<'a> {
    Positions { buffer: &'a [u8], ranges: &'a [Range] },
    Slices(&'a [&'a [u8]]),
}

impl<'a> Args<'a> {
    pub(super) fn positions(buffer: &'a [u8], ranges: &'a [Range]) -> Self {
        Args {
            source: Source::Positions { buffer, ranges },
        }
    }

    /// The number of arguments, including the name.
    pub fn len(&self) -> usize {
        match self.source {
            Source::Positions { ranges, .. } => ranges.len(),
            Source::Slices(slices) => slices.len(),
        }
    }

    /// Whether the list is empty.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Argument `index`, or `None` if it is out of bounds.
    pub fn get(&self, index: usize) -> Option<&'a [u8]> {
        match self.source {
            Source::Positions { buffer, ranges } => {
                let range = ranges.get(index)?;
                buffer.get(usize::try_from(range.start).ok()?..usize::try_from(range.end).ok()?)
            }
            Source::Slices(slices) => slices.get(index).copied(),
        }
    }

    /// The command name as the client sent it; empty for an empty list.
    pub fn name(&self) -> &'a [u8] {
        self.get(0).unwrap_or_default()
    }

    /// All arguments in order, the name first.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &'a [u8]> + DoubleEndedIterator + use<'a> {
        let args = *self;
        (0..args.len()).map(move |index| args.get(index).unwrap_or_default())
    }

    /// The arguments from `first` on; empty if `first` is out of bounds.
    pub fn tail(&self, first: usize) -> Args<'a> {
        let source = match self.source {
            Source::Positions { buffer, ranges } => Source::Positions {
                buffer,
                ranges: ranges.get(first..).unwrap_or_default(),
            },
            Source::Slices(slices) => Source::Slices(slices.get(first..).unwrap_or_default()),
        };
        Args { source }
    }
}

impl<'a> From<&'a [&'a [u8]]> for Args<'a> {
    fn from(slices: &'a [&'a [u8]]) -> Self {
        Args {
            source: Source::Slices(slices),
        }
    }
}

impl<'a, const N: usize> From<&'a [&'a [u8]; N]> for Args<'a> {
    fn from(slices: &'a [&'a [u8]; N]) -> Self {
        Args::from(slices.as_slice())
    }
}

/// For test failures only. Do not log arguments: they contain client data.
impl std::fmt::Debug for Args<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_list()
            .entries(self.iter().map(|argument| argument.escape_ascii().to_string()))
            .finish()
    }
}
