//! Runs the conformance suite, and prints a table of cases by library.

use std::process::ExitCode;

use clap::{Parser, ValueEnum};
use idem_conformance::library::Library;
use idem_conformance::{cases, run};

/// Checks that the client libraries behave alike
#[derive(Parser)]
#[command(bin_name = "cargo xtask conformance")]
struct Arguments {
    /// The libraries to check [default: all]
    libraries: Vec<Library>,
    /// Run only the cases whose name contains this text
    #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
    case: String,
}

fn main() -> ExitCode {
    let Arguments { mut libraries, case } = Arguments::parse();
    if libraries.is_empty() {
        libraries = Library::value_variants().to_vec();
    }
    let cases = Vec::from_iter(cases().filter(|each| each.name.contains(&case)));
    let Some(width) = cases.iter().map(|case| case.name.len()).max() else {
        eprintln!("conformance: no case has `{case}` in its name");
        return ExitCode::FAILURE;
    };
    if let Some(reason) = libraries.iter().find_map(|library| library.missing()) {
        eprintln!("conformance: {reason}");
        return ExitCode::FAILURE;
    }
    let column = |library: &Library| run(&Vec::from_iter(cases.iter().map(|case| (*library, *case))));
    let columns = Vec::from_iter(libraries.iter().map(column));
    let names = libraries.iter().filter_map(ValueEnum::to_possible_value);
    let header = String::from_iter(names.map(|name| format!("{:>12}", name.get_name())));
    println!("{:width$}{header}", "");
    for (row, case) in cases.iter().enumerate() {
        let cells = columns
            .iter()
            .map(|passed| if passed[row] { "ok" } else { "FAILED" });
        let cells = String::from_iter(cells.map(|cell| format!("{cell:>12}")));
        println!("{:width$}{cells}", case.name);
    }
    ExitCode::from(u8::from(columns.concat().contains(&false)))
}
