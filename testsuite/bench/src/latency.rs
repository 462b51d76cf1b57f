//! The part `latency`: one caller's operation on each set-up, beside the two syncs that no durable system can avoid.
//!
//! The speed of a machine drifts. All set-ups therefore run at once, and take short turns while the others are idle.

use crate::disk;
use crate::load::{Generator, WRITE};
use crate::markdown::table;
use crate::plan::Plan;
use crate::report::Report;
use crate::statistics::{median, percentile};
use crate::systems::Setup;

/// The figures of one row, with a value for each round.
#[derive(Default)]
struct Rounds {
    medians_ms: Vec<f64>,
    p99s_ms: Vec<f64>,
}

impl Rounds {
    fn add(&mut self, latencies_ms: &[f64]) {
        self.medians_ms.push(median(latencies_ms));
        self.p99s_ms.push(percentile(latencies_ms, 99));
    }

    fn row(&self, label: &str, bare: &Rounds) -> [String; 4] {
        [
            label.to_owned(),
            format!("{:.2}", median(&self.medians_ms)),
            format!("{:.2}", median(&self.p99s_ms)),
            format!("{:.1}", median(&self.medians_ms) / median(&bare.medians_ms)),
        ]
    }
}

pub(crate) fn run(plan: &Plan, report: &mut Report) {
    if let Some(text) = report.attempt("latency", || measure(plan)) {
        report.set_section("One caller", text);
    }
}

fn measure(plan: &Plan) -> String {
    let deployments = Setup::ALL.map(|setup| setup.start(plan));
    let generators = deployments
        .each_ref()
        .map(|deployment| Generator::connect(&**deployment, 1));
    let mut numbers = 0..;
    let mut take_turn =
        |generator: &Generator<'_>| generator.run(WRITE, &mut numbers, plan.turn).latencies_ms;
    // This round does not count, because a new server still prepares its files.
    for generator in &generators {
        take_turn(generator);
    }
    disk::flush(&plan.root);

    let mut bare = Rounds::default();
    let mut measured = Setup::ALL.map(|_| Rounds::default());
    for round in 1..=plan.rounds {
        eprintln!("latency: round {round} of {}", plan.rounds);
        bare.add(&disk::time_two_syncs(&plan.root, plan.turn));
        for (generator, rounds) in generators.iter().zip(&mut measured) {
            rounds.add(&take_turn(generator));
        }
    }

    let mut rows = vec![bare.row("two bare syncs", &bare)];
    let mut remarks = String::new();
    for ((setup, deployment), rounds) in Setup::ALL.iter().zip(&deployments).zip(&measured) {
        rows.push(rounds.row(setup.label, &bare));
        if let Some(remark) = deployment.check_replicas() {
            remarks += &format!("\n{}: {remark}\n", setup.label);
        }
    }
    format!(
        "One connection ran one operation after another, on nearly empty stores. A bare sync is a write and an fdatasync \
         of a preallocated file on the same file system, and an operation needs two. The rows took turns of {:?}, and each \
         number is the median of {} rounds.\n\n{}{remarks}",
        plan.turn,
        plan.rounds,
        table(
            ["one operation", "median, ms", "p99, ms", "median ÷ bare syncs"],
            rows
        )
    )
}
