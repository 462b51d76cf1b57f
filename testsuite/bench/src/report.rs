//! The report. Each change rewrites its file, so a failure or an interruption loses no earlier result.

use std::fs;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};

pub(crate) struct Report {
    file: Option<PathBuf>,
    /// Titles and their texts.
    sections: Vec<(&'static str, String)>,
    failures: Vec<String>,
}

impl Report {
    pub(crate) fn new(file: Option<PathBuf>) -> Report {
        Report {
            file,
            sections: Vec::new(),
            failures: Vec::new(),
        }
    }

    /// Appends a section. It replaces an earlier one with that title.
    pub(crate) fn set_section(&mut self, title: &'static str, text: String) {
        self.sections.retain(|(other, _)| *other != title);
        self.sections.push((title, text));
        self.save();
    }

    pub(crate) fn save_plot(&self, svg: &str) {
        if let Some(file) = &self.file {
            write(&file.with_extension("svg"), svg);
        }
    }

    /// Runs one measurement. If it panics, the report lists the failure, and the run continues.
    pub(crate) fn attempt<T>(&mut self, name: &str, measure: impl FnOnce() -> T) -> Option<T> {
        let payload = match catch_unwind(AssertUnwindSafe(measure)) {
            Ok(result) => return Some(result),
            Err(payload) => payload,
        };
        let formatted = payload.downcast_ref::<String>().map(String::as_str);
        let message = formatted.or_else(|| payload.downcast_ref::<&str>().copied());
        // The whole message is on stderr, with the servers' logs.
        let first_line = message.and_then(|message| message.lines().next());
        self.failures
            .push(format!("* {name}: {}\n", first_line.unwrap_or("a panic")));
        self.save();
        None
    }

    pub(crate) fn has_failures(&self) -> bool {
        !self.failures.is_empty()
    }

    pub(crate) fn text(&self) -> String {
        let failures = self.has_failures().then(|| ("Failures", self.failures.concat()));
        let sections = failures.iter().chain(&self.sections);
        Vec::from_iter(sections.map(|(title, text)| format!("## {title}\n\n{text}"))).join("\n")
    }

    fn save(&self) {
        if let Some(file) = &self.file {
            write(file, &self.text());
        }
    }
}

fn write(path: &Path, text: &str) {
    fs::write(path, text).unwrap_or_else(|error| panic!("cannot write {}: {error}", path.display()));
}

#[cfg(test)]
mod tests {
    use idem_harness::testdir::TestDir;

    use super::Report;

    #[test]
    fn the_file_keeps_earlier_results_after_a_failure() {
        let dir = TestDir::new("report", 1);
        let file = dir.path().join("report.md");
        let mut report = Report::new(Some(file.clone()));
        report.set_section("Rates", "one row\n".to_owned());
        report.set_section("Rates", "two rows\n".to_owned());
        assert_eq!(
            report.attempt("Redis", || panic!("no reply\nits log")),
            None::<()>
        );
        assert!(report.has_failures());
        assert_eq!(
            std::fs::read_to_string(file).unwrap(),
            "## Failures\n\n* Redis: no reply\n\n## Rates\n\ntwo rows\n"
        );
    }
}
