//! Keeps the generated parts of the manuals equal to the code.

use std::fs::File;
use std::io::{Read, Seek, Write};
use std::path::Path;

/// Asserts that `docs/PAGE` has this table after `<!-- generated: NAME -->`. With `IDEM_BLESS=1`, writes it there.
#[track_caller]
pub fn check_table<const N: usize>(
    page: &str,
    name: &str,
    header: [&str; N],
    rows: impl IntoIterator<Item = [String; N]>,
) {
    let line =
        |cells: [String; N]| format!("| {} |\n", cells.map(|cell| cell.replace('|', "\\|")).join(" | "));
    let table = line(header.map(String::from))
        + &"|---".repeat(N)
        + "|\n"
        + &rows.into_iter().map(line).collect::<String>();
    check_section(page, name, &table);
}

/// Asserts that `docs/PAGE` has exactly `text` between `<!-- generated: NAME -->` and `<!-- end -->`, each of which is a line.
/// With `IDEM_BLESS=1`, writes it there.
#[track_caller]
pub fn check_section(page: &str, name: &str, text: &str) {
    let is_blessing = crate::env::number("IDEM_BLESS", 0) == 1;
    let path = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../../docs")
        .join(page);
    let mut file = File::options()
        .read(true)
        .write(is_blessing)
        .open(path)
        .expect("the page exists");
    // Two tests can share a page.
    file.lock().expect("the page can be locked");
    let mut content = String::new();
    file.read_to_string(&mut content).expect("the page is UTF-8");
    let marker = format!("<!-- generated: {name} -->\n");
    let begin = content.find(&marker).expect("the page has the marker") + marker.len();
    let length = content[begin..].find("<!-- end -->");
    let end = begin + length.expect("the section has an end");
    if !is_blessing {
        assert!(
            content[begin..end] == *text,
            "docs/{page} is outdated; IDEM_BLESS=1 writes this text:\n{text}"
        );
        return;
    }
    content.replace_range(begin..end, text);
    let written = file
        .set_len(0)
        .and_then(|()| file.rewind())
        .and_then(|()| file.write_all(content.as_bytes()));
    written.expect("the page is writable");
}

/// Like [`check_table`], for the options of `program`. Each has a group, a name, a default and a meaning.
#[track_caller]
pub fn check_options<'a>(program: &str, options: impl IntoIterator<Item = (&'a str, [String; 3])>) {
    let mut rows = Vec::new();
    let mut last_group = "";
    for (group, row) in options {
        if group != last_group {
            rows.push([format!("**{group}**"), String::new(), String::new()]);
            last_group = group;
        }
        rows.push(row);
    }
    check_table(
        "reference/options.md",
        program,
        ["option", "default", "meaning"],
        rows,
    );
}

/// Asserts that the Helm chart knows exactly these options of `program`. With `IDEM_BLESS=1`, writes its list.
#[track_caller]
pub fn check_chart_options<'a>(program: &str, names: impl IntoIterator<Item = &'a str>) {
    let path = format!(
        "{}/../../packaging/helm/options/{program}.txt",
        env!("CARGO_MANIFEST_DIR")
    );
    let list = String::from_iter(names.into_iter().map(|name| format!("{name}\n")));
    if crate::env::number("IDEM_BLESS", 0) == 1 {
        std::fs::write(&path, &list).expect("the list is writable");
    }
    let known = std::fs::read_to_string(&path).expect("the chart has the list");
    assert_eq!(known, list, "{path} is outdated; IDEM_BLESS=1 writes it");
}

/// Whether the lines `found` are those that a page shows. `[…]` matches any text in a line, and `...` matches any lines.
pub fn matches(expected: &[String], found: &[String]) -> bool {
    match expected.split_first() {
        None => found.is_empty(),
        Some((line, rest)) if line == "..." => (0..=found.len()).any(|from| matches(rest, &found[from..])),
        Some((line, rest)) => found
            .split_first()
            .is_some_and(|(first, others)| is_line(line, first) && matches(rest, others)),
    }
}

fn is_line(pattern: &str, line: &str) -> bool {
    match pattern.split_once("[…]") {
        None => pattern == line,
        Some((start, rest)) => line.strip_prefix(start).is_some_and(|line| {
            let ends = line.char_indices().map(|(at, _)| at).chain([line.len()]);
            ends.into_iter().any(|at| is_line(rest, &line[at..]))
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::matches;

    fn lines(text: &str) -> Vec<String> {
        text.lines().map(str::to_owned).collect()
    }

    #[test]
    fn wildcards_match_text_and_lines() {
        for (expected, found, is_same) in [
            ("", "", true),
            ("a", "a", true),
            ("a", "b", false),
            ("a", "a\nb", false),
            ("a\nb", "a", false),
            ("lsn […], […] records", "lsn 7, 12 records", true),
            ("lsn […]", "lsn ", true),
            ("[…]ä", "ää", true),
            ("lsn […] records", "lsn 7 record", false),
            ("...", "", true),
            ("...\nb", "a\na\nb", true),
            ("...\nb", "a\nb\na", false),
            ("a\n...\nc", "a\nb\nb\nc", true),
            ("a\n...\nc", "b\nc", false),
        ] {
            let (expected, found) = (lines(expected), lines(found));
            assert_eq!(matches(&expected, &found), is_same, "{expected:?} and {found:?}");
        }
    }
}
