//! Runs the fuzz targets on stable Rust without a fuzzer: every seed, every saved input, and deterministic mutations.
//!
//! `IDEM_FUZZ_ROUNDS=n` multiplies the number of mutations by `n`. `IDEM_BLESS=1` writes the seeds to `testsuite/fuzz/corpus` as
//! a starting point for a fuzzer.

use std::panic::{AssertUnwindSafe, catch_unwind};

use idem_testsuite::fuzz::{TARGETS, Target, corpus, mutate};
use idem_testsuite::rng::{Rng, seed};

/// Mutated inputs per target and round.
const MUTATIONS: usize = 10_000;

fn target(name: &str) -> Target {
    let found = TARGETS.iter().find(|target| target.name == name);
    *found.unwrap_or_else(|| panic!("there is no target {name}"))
}

/// Runs a target. On a panic, prints the input in a form that can be added to the corpus.
fn check(target: &Target, origin: &str, input: &[u8]) {
    let run = catch_unwind(AssertUnwindSafe(|| (target.run)(input)));
    assert!(
        run.is_ok(),
        "{} fails on {origin}; the input, for printf > testsuite/fuzz/corpus/{}/NAME: '{}'",
        target.name,
        target.name,
        input
            .iter()
            .map(|byte| format!("\\x{byte:02x}"))
            .collect::<String>()
    );
}

fn run_target(name: &str) {
    let target = target(name);
    let seeds = corpus::seeds(&target);
    if std::env::var_os("IDEM_BLESS").is_some() {
        let directory = corpus::directory(&target);
        std::fs::create_dir_all(&directory).unwrap();
        for (name, bytes) in seeds.iter().filter(|(_, bytes)| bytes.len() <= target.bytes_max) {
            std::fs::write(directory.join(format!("seed-{name}")), bytes).unwrap();
        }
    }
    let inputs: Vec<(String, Vec<u8>)> = seeds.into_iter().chain(corpus::saved(&target)).collect();
    for (name, input) in &inputs {
        check(&target, name, input);
    }
    let rounds: usize = std::env::var("IDEM_FUZZ_ROUNDS").map_or(1, |rounds| rounds.parse().unwrap());
    let seed = seed(0x1de_f022);
    let plan = Rng::new(seed);
    for index in 0..MUTATIONS * rounds {
        let mut rng = plan.part(u64::try_from(index).unwrap());
        let (name, input) = &inputs[rng.index(inputs.len())];
        let (_, other) = &inputs[rng.index(inputs.len())];
        let mut mutated = input.clone();
        mutate(&mut mutated, other, target.bytes_max, &mut rng);
        check(
            &target,
            &format!("mutation {index} of {name} (IDEM_SEED={seed})"),
            &mutated,
        );
    }
}

#[test]
fn resp_command() {
    run_target("resp_command");
}

#[test]
fn wal_records() {
    run_target("wal_records");
}

#[test]
fn command() {
    run_target("command");
}

#[test]
fn glob() {
    run_target("glob");
}

/// The programs in `testsuite/fuzz/` match [`TARGETS`].
#[test]
fn each_target_has_its_program() {
    let fuzz = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("fuzz");
    let manifest = std::fs::read_to_string(fuzz.join("Cargo.toml")).unwrap();
    for target in &TARGETS {
        assert!(
            manifest.contains(&format!("name = \"{}\"", target.name)),
            "{}",
            target.name
        );
        let program = fuzz.join("fuzz_targets").join(format!("{}.rs", target.name));
        let text = std::fs::read_to_string(program).unwrap();
        assert!(text.contains(&format!("fuzz::{}(data)", target.name)), "{text}");
    }
    assert_eq!(manifest.matches("[[bin]]").count(), TARGETS.len());
}

#[test]
fn peer_port() {
    run_target("peer_port");
}
