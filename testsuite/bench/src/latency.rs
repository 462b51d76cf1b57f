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

fn row(label: &str, latencies_ms: &[f64], bare_ms: &[f64]) -> [String; 4] {
    [
        label.to_owned(),
        format!("{:.2}", median(latencies_ms)),
        format!("{:.2}", percentile(latencies_ms, 99)),
        format!("{:.1}", median(latencies_ms) / median(bare_ms)),
    ]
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

    let mut bare = Vec::new();
    let mut measured = Setup::ALL.map(|_| Vec::new());
    for round in 1..=plan.rounds {
        eprintln!("latency: round {round} of {}", plan.rounds);
        bare.extend(disk::time_two_syncs(&plan.root, plan.turn));
        for (generator, latencies_ms) in generators.iter().zip(&mut measured) {
            latencies_ms.extend(take_turn(generator));
        }
    }

    let mut rows = vec![row("two bare syncs", &bare, &bare)];
    let mut remarks = String::new();
    for ((setup, deployment), latencies_ms) in Setup::ALL.iter().zip(&deployments).zip(&measured) {
        rows.push(row(setup.label, latencies_ms, &bare));
        if let Some(remark) = deployment.check_replicas() {
            remarks += &format!("\n{}: {remark}\n", setup.label);
        }
    }
    format!(
        "One connection ran one operation after another, on nearly empty stores. A bare sync is a write and an fdatasync \
         of a preallocated file on the same file system, and an operation needs two. The rows took turns of {:?}, and each \
         row has all operations of its {} turns.\n\n{}{remarks}",
        plan.turn,
        plan.rounds,
        table(
            ["one operation", "median, ms", "p99, ms", "median ÷ bare syncs"],
            rows
        )
    )
}
