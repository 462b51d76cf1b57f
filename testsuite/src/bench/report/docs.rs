//! Replaces the results between two markers in `docs/internals/benchmarks.md`.

use std::path::Path;

use crate::bench::failure::Failure;

const BEGIN: &str = "<!-- results: written by `cargo xtask bench --write-docs` -->";

const END: &str = "<!-- end of results -->";

/// Replaces the text between the markers in `path` with `report`.
pub fn write(path: &Path, report: &str) -> Result<(), Failure> {
    let page = std::fs::read_to_string(path).map_err(Failure::io(path.display()))?;
    let page = replaced(&page, report).ok_or_else(|| {
        Failure::new(format!(
            "{} must contain `{BEGIN}` followed by `{END}`",
            path.display()
        ))
    })?;
    std::fs::write(path, page).map_err(Failure::io(path.display()))
}

fn replaced(page: &str, report: &str) -> Option<String> {
    let (before, rest) = page.split_once(BEGIN)?;
    let (_, after) = rest.split_once(END)?;
    Some(format!("{before}{BEGIN}\n\n{}\n\n{END}{after}", report.trim()))
}

#[cfg(test)]
mod tests {
    use super::{BEGIN, END, replaced};

    #[test]
    fn only_the_text_between_the_markers_changes() {
        let page = format!("# Title\n\n{BEGIN}\nold\n{END}\n\nThe end.\n");
        let new = replaced(&page, "new\n").unwrap();
        assert_eq!(new, format!("# Title\n\n{BEGIN}\n\nnew\n\n{END}\n\nThe end.\n"));
        assert_eq!(
            replaced(&new, "new").as_deref(),
            Some(new.as_str()),
            "the replacement is idempotent"
        );
        assert_eq!(replaced("no marks", "new"), None);
    }
}
