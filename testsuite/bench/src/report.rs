//! The report of one part, and its raw results. Each measurement rewrites both files, so an interruption loses nothing.

use std::fmt::Display;
use std::fs;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;

/// A line of the CSV file, with the name of each column. All lines of a part have the same columns.
pub(crate) type Row = Vec<(&'static str, String)>;

/// What a measurement adds to the report, besides its figures for the tables.
#[derive(Default)]
pub(crate) struct Notes {
    pub(crate) rows: Vec<Row>,
    /// Sentences that a reader needs to judge the figures.
    pub(crate) remarks: Vec<String>,
}

pub(crate) struct Report {
    /// The path of both files, without an extension.
    path: Option<PathBuf>,
    heading: String,
    tables: String,
    remarks: String,
    failures: String,
    csv: String,
}

impl Report {
    pub(crate) fn new(path: Option<PathBuf>, heading: String) -> Report {
        Report {
            path,
            heading,
            tables: String::new(),
            remarks: String::new(),
            failures: String::new(),
            csv: String::new(),
        }
    }

    /// Measures each subject once per round, so that the spread shows a drift of the machine.
    ///
    /// `render` gets the results so far, in the order of the rounds. If a measurement panics, the report lists the failure,
    /// and the other measurements still run.
    pub(crate) fn alternate<S: Copy + Display, T>(
        &mut self,
        rounds: usize,
        subjects: &[S],
        measure: impl Fn(S, usize, &mut Notes) -> T,
        render: impl Fn(&[(S, Vec<T>)]) -> String,
    ) {
        let mut results = Vec::from_iter(subjects.iter().map(|subject| (*subject, Vec::new())));
        for round in 1..=rounds {
            for (index, subject) in subjects.iter().enumerate() {
                let (name, mut notes) = (format!("{subject}, round {round}"), Notes::default());
                eprintln!("{name} of {rounds}");
                match attempt(|| measure(*subject, round, &mut notes)) {
                    Ok(result) => results[index].1.push(result),
                    Err(reason) => self.failures += &format!("* {name}: {reason}\n"),
                }
                for remark in notes.remarks {
                    self.remarks += &format!("* {name}: {remark}\n");
                }
                for row in notes.rows {
                    self.add_row(
                        [("subject", subject.to_string()), ("round", round.to_string())]
                            .into_iter()
                            .chain(row),
                    );
                }
                self.tables = render(&results);
                self.save();
            }
        }
    }

    fn add_row(&mut self, row: impl Iterator<Item = (&'static str, String)>) {
        let quote = |value: String| {
            if value.contains(',') {
                format!("\"{value}\"")
            } else {
                value
            }
        };
        let (names, values): (Vec<_>, Vec<_>) = row.map(|(name, value)| (name, quote(value))).unzip();
        if self.csv.is_empty() {
            self.csv = names.join(",") + "\n";
        }
        self.csv += &(values.join(",") + "\n");
    }

    pub(crate) fn has_failures(&self) -> bool {
        !self.failures.is_empty()
    }

    pub(crate) fn text(&self) -> String {
        let mut text = self.heading.clone();
        for (title, section) in [
            ("Failures", &self.failures),
            ("Results", &self.tables),
            ("Remarks", &self.remarks),
        ] {
            if !section.is_empty() {
                text += &format!("\n## {title}\n\n{section}");
            }
        }
        text
    }

    fn save(&self) {
        let Some(path) = &self.path else {
            return;
        };
        for (extension, text) in [("md", &self.text()), ("csv", &self.csv)] {
            let file = path.with_extension(extension);
            fs::write(&file, text).unwrap_or_else(|error| panic!("cannot write {}: {error}", file.display()));
        }
    }
}

/// Turns a panic into the first line of its message. The whole message is on stderr.
fn attempt<T>(measure: impl FnOnce() -> T) -> Result<T, String> {
    catch_unwind(AssertUnwindSafe(measure)).map_err(|payload| {
        let formatted = payload.downcast_ref::<String>().map(String::as_str);
        let message = formatted.or_else(|| payload.downcast_ref::<&str>().copied());
        message
            .and_then(|message| message.lines().next())
            .unwrap_or("a panic")
            .to_owned()
    })
}

#[cfg(test)]
mod tests {
    use std::fs;

    use idem_harness::testdir::TestDir;

    use super::Report;

    #[test]
    fn subjects_alternate_and_a_failure_loses_only_its_own_result() {
        let dir = TestDir::new("report", 1);
        let mut report = Report::new(Some(dir.path().join("part")), "# part\n".to_owned());
        report.alternate(
            2,
            &["a, b", "c"],
            |subject, round, notes| {
                assert!((subject, round) != ("c", 1), "no reply\nits log");
                notes.rows.push(vec![("rate", "7".to_owned())]);
                round
            },
            |results| format!("{results:?}\n"),
        );
        assert!(report.has_failures());
        let read = |name| fs::read_to_string(dir.path().join(name)).unwrap();
        assert_eq!(
            read("part.md"),
            "# part\n\n## Failures\n\n* c, round 1: no reply\n\n## Results\n\n[(\"a, b\", [1, 2]), (\"c\", [2])]\n"
        );
        assert_eq!(
            read("part.csv"),
            "subject,round,rate\n\"a, b\",1,7\n\"a, b\",2,7\nc,2,7\n"
        );
    }
}
