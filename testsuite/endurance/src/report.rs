//! What a run has seen, and which of it is a failure.

use std::fmt;

use crate::growth::Levels;
use crate::resources::Resource;

/// How often something has happened.
#[derive(Debug)]
pub(crate) struct Count {
    pub(crate) events: &'static str,
    pub(crate) seen: usize,
    /// A run that has seen fewer has tested too little.
    pub(crate) required: usize,
}

impl Count {
    pub(crate) fn new(events: &'static str, seen: usize, required: usize) -> Count {
        Count {
            events,
            seen,
            required,
        }
    }
}

/// One resource of one long-lived process.
#[derive(Debug)]
pub(crate) struct Trend {
    pub(crate) process: &'static str,
    pub(crate) resource: Resource,
    pub(crate) levels: Levels,
}

/// The result of a run that has reached its end. It displays as the counts, and a table of the resources.
#[derive(Debug)]
pub struct Report {
    /// One text for each key whose replies contradict the model.
    pub violations: Vec<String>,
    /// The first failed check of the backup.
    pub backup_damage: Option<String>,
    /// How often the survivor has loaded its keys again. That frees leaked memory, as a restart does.
    pub(crate) survivor_reloads: usize,
    pub(crate) counts: Vec<Count>,
    pub(crate) trends: Vec<Trend>,
}

impl Report {
    /// One text for each resource that keeps growing.
    fn leaks(&self) -> Vec<String> {
        let growing = self
            .trends
            .iter()
            .filter(|trend| trend.levels.keep_growing(trend.resource));
        Vec::from_iter(growing.map(|trend| {
            let levels = trend.levels.0.map(|level| amount(trend.resource, level));
            let (process, resource) = (trend.process, trend.resource.name());
            format!("the {process} leaks {resource}: {}", levels.join(", then "))
        }))
    }

    /// One text for each event that was too rare.
    pub fn gaps(&self) -> Vec<String> {
        let rare = self.counts.iter().filter(|count| count.seen < count.required);
        Vec::from_iter(rare.map(
            |Count {
                 events,
                 seen,
                 required,
             }| {
                format!("the run has tested too little: {seen} {events}, but it needs {required}")
            },
        ))
    }

    /// All reasons why the run has failed. Of the violations, it has only the first.
    pub fn failures(&self) -> Vec<String> {
        let keys = self.violations.len();
        let first = self.violations.first();
        let violation = first.map(|first| format!("{keys} keys contradict the model; the first: {first}"));
        let wrong = violation.into_iter().chain(self.backup_damage.clone());
        let reloads = self.survivor_reloads;
        let hidden = (reloads > 0)
            .then(|| format!("the run has tested too little: {reloads} reloads of the survivor's keys may have hidden a leak"));
        Vec::from_iter(wrong.chain(self.leaks()).chain(self.gaps()).chain(hidden))
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for Count { events, seen, .. } in &self.counts {
            writeln!(f, "{seen:>9}  {events}")?;
        }
        writeln!(f, "\n{:<23}{:>12}{:>12}{:>12}", "level in quarter", 2, 3, 4)?;
        for trend in &self.trends {
            let [early, middle, late] = trend.levels.0.map(|level| amount(trend.resource, level));
            let (process, resource) = (trend.process, trend.resource.name());
            writeln!(f, "{process:<10}{resource:<13}{early:>12}{middle:>12}{late:>12}")?;
        }
        Ok(())
    }
}

pub(crate) fn amount(resource: Resource, amount: u64) -> String {
    match resource.is_in_bytes() {
        true => format!("{} KiB", amount >> 10),
        false => amount.to_string(),
    }
}
