//! The table and the targets of the part `libraries`.

use super::numbers::{digits, median};
use super::table::table;
use super::target::{Target, line};
use crate::libraries::{CALLERS, LibraryRates};

fn ratios(rates: &LibraryRates) -> impl Iterator<Item = f64> {
    rates.rounds.iter().map(|[library, manual]| library / manual)
}

pub(super) fn render(languages: &[LibraryRates]) -> String {
    if languages.is_empty() {
        return String::new();
    }
    let cell = |value: Option<f64>, decimals| digits(value.unwrap_or(f64::NAN), decimals);
    let rows = Vec::from_iter(languages.iter().map(|rates| {
        let rate = |way: usize| cell(median(rates.rounds.iter().map(|round| round[way])), 0);
        [
            rates.language.to_owned(),
            rate(0),
            rate(1),
            cell(median(ratios(rates)), 2),
            cell(ratios(rates).min_by(f64::total_cmp), 2),
            cell(ratios(rates).max_by(f64::total_cmp), 2),
        ]
    }));
    let header = [
        "operations per second",
        "library",
        "by hand",
        "ratio",
        "min",
        "max",
    ];
    format!("### Libraries\n\nEach rate has {CALLERS} callers.\n\n") + &table(header, &rows)
}

pub(super) fn target(rates: &LibraryRates) -> Target {
    let ratio = median(ratios(rates)).map(|ratio| (format!("{ratio:.2}"), ratio >= 0.8));
    line(
        format!("{}: the library's rate ÷ by hand", rates.language),
        "at least 0.8",
        ratio,
    )
}
