//! The table of the part `restart`.

use super::numbers::{digits, median};
use super::table::table;
use crate::restart::Restart;

pub(super) fn render(rounds: &[Restart]) -> String {
    if rounds.is_empty() {
        return String::new();
    }
    let cell = |of: fn(&Restart) -> Option<f64>, decimals| {
        digits(median(rounds.iter().filter_map(of)).unwrap_or(f64::NAN), decimals)
    };
    let row = [
        cell(|round| Some(round.current), 0),
        cell(|round| round.baseline, 0),
        cell(|round| Some(round.current / round.baseline?), 2),
    ];
    let header = ["records per second", "the baseline's", "ratio"];
    format!("### Replay at a start\n\n{}", table(header, &[row]))
}
