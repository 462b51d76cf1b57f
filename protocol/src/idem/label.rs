//! The name and the note of a pending record.
//!
//! They follow the state's fields: the length of the name as a `u16`, the name, and the note. A record with neither has
//! none of these bytes.

/// The most bytes that a name and a note have together.
pub const LABEL_BYTES_MAX: usize = 256;

const LENGTH_BYTES: usize = 2;

/// What an unfinished operation is. The server compares names, and only stores a note.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Label<'a> {
    /// The kind of operation, or empty.
    pub name: &'a [u8],
    /// The application's text about this operation, or empty.
    pub note: &'a [u8],
}

impl<'a> Label<'a> {
    /// Neither a name nor a note.
    pub const NONE: Label<'static> = Label { name: b"", note: b"" };

    /// The most bytes that a label adds to its record.
    pub const ENCODED_BYTES_MAX: usize = LENGTH_BYTES + LABEL_BYTES_MAX;

    /// The size of the name and the note, which [`LABEL_BYTES_MAX`] limits.
    pub const fn text_bytes(&self) -> usize {
        self.name.len() + self.note.len()
    }

    pub(super) const fn encoded_len(&self) -> usize {
        match self.text_bytes() {
            0 => 0,
            bytes => LENGTH_BYTES + bytes,
        }
    }

    /// Passes the encoded parts to `put`, in order.
    #[inline]
    pub(super) fn put_parts(&self, mut put: impl FnMut(&[u8])) {
        if self.text_bytes() > 0 {
            let name_len = u16::try_from(self.name.len()).expect("the header has checked the size");
            put(&name_len.to_le_bytes());
            put(self.name);
            put(self.note);
        }
    }

    /// Returns `None` for bytes that the encoder cannot produce. The caller has checked their upper limit.
    #[inline]
    pub(super) fn decode(bytes: &'a [u8]) -> Option<Self> {
        if bytes.is_empty() {
            return Some(Label::NONE);
        }
        let (name_len, text) = bytes.split_first_chunk::<LENGTH_BYTES>()?;
        let (name, note) = text.split_at_checked(u16::from_le_bytes(*name_len).into())?;
        (!text.is_empty()).then_some(Label { name, note })
    }
}
