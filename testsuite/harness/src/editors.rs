//! Text as Windows and common editors save it.

use std::fs;
use std::path::Path;

/// One way to save a text whose lines all end with LF.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Form {
    /// UTF-8 with a byte order mark.
    Marked,
    /// UTF-16LE with a byte order mark and CRLF, as from `>` in Windows PowerShell.
    Utf16,
    /// UTF-8 with CRLF.
    Crlf,
    /// The last line has no line ending.
    NoFinalNewline,
    /// Blank lines follow the last line.
    BlankLines,
}

impl Form {
    /// Every form.
    pub const ALL: [Form; 5] = [
        Form::Marked,
        Form::Utf16,
        Form::Crlf,
        Form::NoFinalNewline,
        Form::BlankLines,
    ];

    /// The bytes of `text` in this form.
    pub fn encode(self, text: &str) -> Vec<u8> {
        match self {
            Form::Marked => format!("\u{feff}{text}").into(),
            Form::Utf16 => {
                let text = format!("\u{feff}{}", text.replace('\n', "\r\n"));
                text.encode_utf16().flat_map(u16::to_le_bytes).collect()
            }
            Form::Crlf => text.replace('\n', "\r\n").into(),
            Form::NoFinalNewline => text.trim_end_matches('\n').into(),
            Form::BlankLines => format!("{text}\n\n").into(),
        }
    }

    /// Writes `text` to `path` in this form.
    pub fn write(self, path: &Path, text: &str) {
        fs::write(path, self.encode(text)).expect("the test directory is writable");
    }

    /// Saves each file directly in `dir` again in this form.
    pub fn rewrite_all(self, dir: &Path) {
        for entry in fs::read_dir(dir).expect("the test directory is readable") {
            let path = entry.expect("the test directory is readable").path();
            self.write(&path, &fs::read_to_string(&path).expect("the file is UTF-8"));
        }
    }
}
