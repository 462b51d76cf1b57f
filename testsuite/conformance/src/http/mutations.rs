//! Runs each case on Express with that case's bugs from apps/bugs.txt. JavaScript needs no build, so each case gets its own copy of the package.

use std::fs;
use std::path::Path;

use idem_harness::testdir::expect_failure;

use super::shop::Shop;
use super::{Case, Framework, Variant, Verdict, run_case};
use crate::library::checkout;

/// Each case should fail. One that has no bug passes.
pub fn run_mutations(cases: &[Case]) -> Vec<Verdict> {
    let bugs = fs::read_to_string(checkout().join("testsuite/conformance/apps/bugs.txt")).unwrap();
    let lines = Vec::from_iter(
        bugs.lines()
            .filter(|line| !line.is_empty() && !line.starts_with('#')),
    );
    let mut shop = Shop::start(Framework::Express, Variant::Plain);
    let mut verdicts = Vec::new();
    for (case, number) in cases.iter().zip(1..) {
        let package = shop.server.dir.path().join(format!("package-{number}"));
        copy(&checkout().join("clients/node"), &package);
        for bug in lines.chunks(3) {
            let mut words = bug[0].split(' ');
            let file = package.join(words.next().unwrap());
            if words.any(|name| name == case.name) {
                replace(&file, &bug[1][2..], bug[2].get(2..).unwrap_or_default());
            }
        }
        // A bug that prevents the start proves nothing, so it fails the whole run here.
        shop.use_package(&package);
        let run = || {
            expect_failure();
            run_case(&mut shop, case)
        };
        verdicts.push(std::thread::scope(|scope| scope.spawn(run).join().unwrap()));
    }
    verdicts
}

fn replace(file: &Path, right: &str, wrong: &str) {
    let source = fs::read_to_string(file).unwrap();
    assert_eq!(
        source.matches(right).count(),
        1,
        "bugs.txt: {} must contain `{right}` once",
        file.display()
    );
    fs::write(file, source.replace(right, wrong)).unwrap();
}

fn copy(source: &Path, target: &Path) {
    fs::create_dir(target).unwrap();
    for entry in fs::read_dir(source).unwrap().map(Result::unwrap) {
        let (path, name) = (entry.path(), entry.file_name());
        if path.is_file() {
            fs::copy(path, target.join(name)).unwrap();
        } else if name != "test" && name != "node_modules" {
            copy(&path, &target.join(name));
        }
    }
}
