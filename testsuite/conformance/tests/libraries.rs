//! Every library passes every case, and every case catches its bug.

use idem_conformance::library::Library;
use idem_conformance::{cases, run};

/// The cases whose result is `has_passed`.
fn cases_with(has_passed: bool, library: impl Fn(&'static str) -> Library) -> Vec<&'static str> {
    let runs = Vec::from_iter(cases().map(|case| (library(case.name), case)));
    let results = runs
        .iter()
        .zip(run(&runs))
        .filter(|(_, result)| *result == has_passed);
    results.map(|((_, case), _)| case.name).collect()
}

fn conforms(library: Library) {
    assert_eq!(library.missing(), None);
    let failed = cases_with(false, |_| library);
    assert!(
        failed.is_empty(),
        "{library:?} fails {failed:#?}; repeat one with cargo xtask conformance libraries --case"
    );
}

#[test]
fn rust() {
    conforms(Library::Rust);
}

#[test]
fn python() {
    conforms(Library::Python);
}

#[test]
fn asyncio() {
    conforms(Library::Asyncio);
}

#[test]
fn node() {
    conforms(Library::Node);
}

#[test]
fn go() {
    conforms(Library::Go);
}

#[test]
fn java() {
    conforms(Library::Java);
}

#[test]
fn each_case_catches_its_bug() {
    let passed = cases_with(true, Library::Broken);
    assert!(
        passed.is_empty(),
        "broken/bugs.txt has no bug that fails {passed:#?}"
    );
}
