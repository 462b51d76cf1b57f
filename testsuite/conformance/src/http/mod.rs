//! The HTTP cases. apps/README.md describes the applications and their oracle.
//!
//! The cases of one framework run one after the other on an empty server, so the only record belongs to the running case.

mod framework;
mod holds;
mod logs;
mod mutations;
mod operator;
mod oracle;
mod provider;
mod repeats;
mod requests;
mod results;
mod shop;

use std::panic::{AssertUnwindSafe, catch_unwind};

pub(crate) use framework::Application;
pub use framework::{Framework, Variant};
pub use mutations::run_mutations;
use shop::Shop;

/// A function that panics if the adapter misbehaves.
pub type Case = crate::case::Case<Shop>;

/// The result of one case with one framework.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The adapter has behaved.
    Passed,
    /// The case has printed its reason.
    Failed,
    /// The case describes a mistake that the framework does not allow.
    Impossible,
}

/// Whether `IDEM_LONG=1` asks for a long run.
pub fn is_long() -> bool {
    std::env::var_os("IDEM_LONG").is_some_and(|value| value == "1")
}

/// All cases. One takes over half a minute, and needs a long run.
pub fn cases() -> impl Iterator<Item = Case> {
    let files = [
        results::CASES,
        requests::CASES,
        repeats::CASES,
        holds::CASES,
        operator::CASES,
        logs::CASES,
    ];
    let is_wanted = |case: &Case| is_long() || case.name != holds::LONG_CASE;
    files.into_iter().flatten().copied().filter(is_wanted)
}

/// Starts the framework's application with and without idemd, and runs the cases.
pub fn run(framework: Framework, variant: Variant, cases: &[Case]) -> Vec<Verdict> {
    let mut shop = Shop::start(framework, variant);
    let verdicts = Vec::from_iter(cases.iter().map(|case| run_case(&mut shop, case)));
    if verdicts.contains(&Verdict::Failed) {
        eprintln!("the log of {framework:?} ends with:\n{}", shop.end_of_log());
    }
    verdicts
}

fn run_case(shop: &mut Shop, case: &Case) -> Verdict {
    shop.reset();
    match catch_unwind(AssertUnwindSafe(|| (case.run)(shop))) {
        Ok(()) if shop.is_case_impossible => Verdict::Impossible,
        Ok(()) => Verdict::Passed,
        Err(_) => {
            eprintln!("that was {} with {:?}\n", case.name, shop.framework);
            Verdict::Failed
        }
    }
}
