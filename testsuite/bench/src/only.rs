//! `--only`: selects parts of the benchmark.
//!
//! Words of the same kind combine with OR, and different kinds with AND. `rates,c50` selects all phases with
//! 50 connections. `rates,d1,d16` is the same as `rates`.

use super::load::Shape;
use super::wire::Phase;

/// Every valid word, with its kind.
const WORDS: [(&str, Kind); 26] = [
    ("rates", Kind::Part),
    ("latency", Kind::Part),
    ("insert", Kind::Part),
    ("snapshot", Kind::Part),
    ("replication", Kind::Part),
    ("cluster", Kind::Part),
    ("shards", Kind::Part),
    ("gateway", Kind::Part),
    ("clients", Kind::Part),
    ("libraries", Kind::Part),
    ("capacity", Kind::Part),
    ("replicated", Kind::Part),
    ("outages", Kind::Part),
    ("slow", Kind::Part),
    ("abandoned", Kind::Part),
    ("shared", Kind::Part),
    ("arrivals", Kind::Part),
    ("merge", Kind::Part),
    ("c1", Kind::Connections),
    ("c50", Kind::Connections),
    ("d1", Kind::Depth),
    ("d16", Kind::Depth),
    ("begin", Kind::Phase),
    ("probe", Kind::Phase),
    ("complete", Kind::Phase),
    ("replay", Kind::Phase),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Part,
    Connections,
    Depth,
    Phase,
}

/// The selected words. An empty list selects everything.
#[derive(Clone, Debug, Default)]
pub(crate) struct Filter(Vec<&'static str>);

impl Filter {
    /// Parses comma-separated words. The error lists the valid ones.
    pub(crate) fn parse(text: &str) -> Result<Filter, String> {
        let mut chosen = Vec::new();
        for word in text.split(',').filter(|word| !word.is_empty()) {
            let known = WORDS.iter().find(|(known, _)| *known == word);
            let (known, _) = known.ok_or_else(|| {
                let all: Vec<&str> = WORDS.iter().map(|(known, _)| *known).collect();
                format!("`{word}` is not one of {}", all.join(", "))
            })?;
            chosen.push(*known);
        }
        Ok(Filter(chosen))
    }

    /// Whether the part `rates`, `latency`, `insert`, `snapshot`, `replication`, `cluster`, `shards` or `gateway` is selected.
    pub(crate) fn part(&self, word: &str) -> bool {
        self.has(Kind::Part, word)
    }

    /// Whether the filter has this word. Only then do `capacity`, `replicated`, `abandoned`, `shared`, `arrivals`, `merge`, `outages`, `slow`, `clients` and `libraries` run. They need gigabytes of disk,
    /// mounts, and other languages.
    pub(crate) fn names(&self, word: &str) -> bool {
        self.0.contains(&word)
    }

    /// Whether `rates`, `cluster` and `replicated` run with this shape.
    pub(crate) fn shape(&self, shape: Shape) -> bool {
        self.has(Kind::Connections, &format!("c{}", shape.connections))
            && self.has(Kind::Depth, &format!("d{}", shape.depth))
    }

    /// Whether `rates` runs this phase, either because it is selected or because a selected phase needs its keys.
    pub(crate) fn phase(&self, phase: Phase) -> bool {
        match phase {
            Phase::Begin => true,
            Phase::Complete => self.has(Kind::Phase, "complete") || self.has(Kind::Phase, "replay"),
            Phase::Probe | Phase::Replay | Phase::Ping => self.has(Kind::Phase, phase.word()),
        }
    }

    fn has(&self, kind: Kind, word: &str) -> bool {
        let is_kind = |chosen: &str| {
            WORDS
                .iter()
                .any(|(known, known_kind)| *known == chosen && *known_kind == kind)
        };
        self.0.contains(&word) || !self.0.iter().any(|chosen| is_kind(chosen))
    }
}

#[cfg(test)]
mod tests {
    use super::{Filter, Phase, Shape};

    #[test]
    fn words_combine_with_or_and_kinds_with_and() {
        let shapes = |text: &str| -> Vec<(usize, u64)> {
            let only = Filter::parse(text).unwrap();
            let chosen = Shape::ALL.into_iter().filter(|shape| only.shape(*shape));
            chosen.map(|shape| (shape.connections, shape.depth)).collect()
        };
        for (text, expected) in [
            ("", vec![(1, 1), (1, 16), (50, 1), (50, 16)]),
            ("begin", vec![(1, 1), (1, 16), (50, 1), (50, 16)]),
            ("c50", vec![(50, 1), (50, 16)]),
            ("c50,d1", vec![(50, 1)]),
            ("d1,d16,c1", vec![(1, 1), (1, 16)]),
        ] {
            assert_eq!(shapes(text), expected, "{text}");
        }
    }

    #[test]
    fn a_phase_selects_its_prerequisites() {
        let only = Filter::parse("rates,replay").unwrap();
        let phases: Vec<Phase> = Phase::WORKLOAD
            .into_iter()
            .filter(|phase| only.phase(*phase))
            .collect();
        assert_eq!(phases, [Phase::Begin, Phase::Complete, Phase::Replay]);
        assert!(only.part("rates") && !only.part("insert"));
        assert!(Filter::parse("").unwrap().part("insert"));
        assert!(Filter::parse("fast").unwrap_err().contains("is not one of rates"));
    }
}
