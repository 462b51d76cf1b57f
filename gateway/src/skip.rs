//! `--skip`: the paths that pass through, with or without a key.
//!
//! The backend may resolve `/webhooks/../payments` to a path that is not skipped. The gateway does not guess how, and
//! skips only paths that every backend reads alike.

use idem_protocol::command::args::Glob;

/// Percent-encodings of `. / \ ; ? # %` and NUL, and the first bytes of overlong UTF-8 for them.
const AMBIGUOUS_ESCAPES: [&[u8]; 10] = [
    b"2e", b"2f", b"5c", b"3b", b"3f", b"23", b"25", b"00", b"c0", b"c1",
];

pub(crate) struct SkippedPaths(Vec<Glob>);

impl SkippedPaths {
    pub(crate) fn new(patterns: &[String]) -> SkippedPaths {
        SkippedPaths(
            patterns
                .iter()
                .map(|pattern| Glob::new(pattern.as_bytes(), false))
                .collect(),
        )
    }

    /// `path` is as the client sent it, without the query.
    pub(crate) fn contains(&self, path: &str) -> bool {
        self.0.iter().any(|pattern| pattern.matches(path.as_bytes())) && is_unambiguous(path)
    }
}

fn is_unambiguous(path: &str) -> bool {
    let is_plain_escape = |after: &str| {
        after.as_bytes().get(..2).is_some_and(|digits| {
            digits.iter().all(u8::is_ascii_hexdigit)
                && !AMBIGUOUS_ESCAPES
                    .iter()
                    .any(|escape| digits.eq_ignore_ascii_case(escape))
        })
    };
    path.is_ascii()
        && !path.contains("//")
        && !path.contains([';', '\\'])
        // Some backends trim the rest of `..%20`.
        && !path.split('/').any(|segment| segment == "." || segment.starts_with(".."))
        && path.split('%').skip(1).all(is_plain_escape)
}

#[cfg(test)]
mod tests {
    use super::SkippedPaths;

    #[test]
    fn only_unambiguous_paths_are_skipped() {
        let skipped = SkippedPaths::new(&["/hooks/*".to_owned(), "/upload".to_owned()]);
        for path in [
            "/hooks/",
            "/hooks/a/b/",
            "/hooks/my%20file.txt",
            "/hooks/.well-known",
            "/hooks/%C3%A9",
            "/upload",
        ] {
            assert!(skipped.contains(path), "{path}");
        }
        for path in ["/hooks", "/Hooks/a", "/upload/", "/upload2", "/a/hooks/b"] {
            assert!(!skipped.contains(path), "{path}");
        }
        for middle in [
            "..",
            ".",
            "",
            "..;",
            "a;b",
            "%2e%2E",
            ".%2e",
            "..%2fa",
            "a%2Fb",
            "a%5cb",
            "a\\..",
            "%252e%252e",
            "..%20",
            "%c0%ae",
            "%u002e",
            "%",
            "a%00",
            "a%3Bb",
            "\u{ff0e}\u{ff0e}",
        ] {
            assert!(
                !skipped.contains(&format!("/hooks/{middle}/payments")),
                "{middle}"
            );
        }
    }
}
