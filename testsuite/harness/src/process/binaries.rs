//! Builds and locates the executables that tests run.
//!
//! Cargo does not build the binaries of other packages for a test. The first use in a test process therefore runs
//! `cargo build`, which is quick when the binaries are fresh. Without `CARGO` in the environment, the module uses the
//! binaries next to the current executable.
//!
//! These builds select the same features as `cargo test --workspace`. Any other selection would compile most dependencies
//! and the server a second time.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Mutex, OnceLock};
use std::time::Duration;

use super::program;

/// A build may start from nothing on a busy machine, and may first wait for another build's lock.
const BUILD_TIMEOUT: Duration = Duration::from_secs(60 * 60);

/// Cargo enables the features of dev-dependencies only if a test or an example is selected.
const WORKSPACE_FEATURES: [&str; 3] = ["--workspace", "--example", "sabotaged-idemd"];

/// If this variable is 1, tests use idemd, walctl and the examples in the target directory without rebuilding them.
const BUILT_VARIABLE: &str = "IDEM_TEST_BUILT";

/// If this variable names a server, tests use it and the three other programs beside it, as those of all other languages do.
/// The release gate sets it, because its limits on latency must judge the build that users run.
const SERVER_VARIABLE: &str = "IDEMD";

/// The path of `idemd`.
pub fn idemd() -> &'static Path {
    static PATH: OnceLock<PathBuf> = OnceLock::new();
    PATH.get_or_init(|| std::env::var_os(SERVER_VARIABLE).map_or_else(|| located("idemd"), PathBuf::from))
}

/// The path of the program `name` of the previous release. `IDEM_PREVIOUS_IDEMD` names its server, beside which the others lie.
pub fn previous(name: &str) -> PathBuf {
    let server = std::env::var_os("IDEM_PREVIOUS_IDEMD").expect(
        "IDEM_PREVIOUS_IDEMD names the server of the previous release; see Releasing in CONTRIBUTING.md",
    );
    Path::new(&server).with_file_name(executable_name(name))
}

/// The path of `walctl`.
pub fn walctl() -> &'static Path {
    static PATH: OnceLock<PathBuf> = OnceLock::new();
    PATH.get_or_init(|| beside_idemd("walctl"))
}

/// The path of `idemctl`.
pub fn idemctl() -> &'static Path {
    static PATH: OnceLock<PathBuf> = OnceLock::new();
    PATH.get_or_init(|| beside_idemd("idemctl"))
}

/// The path of `idem-gateway`.
pub fn gateway() -> &'static Path {
    static PATH: OnceLock<PathBuf> = OnceLock::new();
    PATH.get_or_init(|| beside_idemd("idem-gateway"))
}

/// The path of a workspace example, built with the test's profile.
pub fn example(name: &str) -> PathBuf {
    static BUILT: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());
    let mut built = BUILT.lock().expect("no earlier build has failed");
    if built.insert(name.to_owned()) {
        // The agents of the conformance suite need the feature.
        build(&["--example", name, "--features", "ci"]);
    }
    existing(profile_directory().join("examples").join(executable_name(name)))
}

/// The path of the deliberately broken server. `IDEM_SABOTAGE` selects its bug.
pub fn sabotaged_idemd() -> &'static Path {
    static PATH: OnceLock<PathBuf> = OnceLock::new();
    PATH.get_or_init(|| located("examples/sabotaged-idemd"))
}

/// Cargo's target directory. It also holds the installed client libraries.
pub fn target_directory() -> PathBuf {
    profile_directory()
        .parent()
        .expect("a profile's directory is in a target directory")
        .to_owned()
}

fn beside_idemd(name: &str) -> PathBuf {
    existing(idemd().with_file_name(executable_name(name)))
}

fn located(name: &str) -> PathBuf {
    static BUILT: OnceLock<()> = OnceLock::new();
    BUILT.get_or_init(|| {
        build(&[
            "--bin",
            "idemd",
            "--bin",
            "walctl",
            "--bin",
            "idem-gateway",
            "--bin",
            "idemctl",
        ])
    });
    existing(profile_directory().join(executable_name(name)))
}

fn is_built() -> bool {
    std::env::var_os(BUILT_VARIABLE).is_some_and(|value| value == "1")
}

fn existing(path: PathBuf) -> PathBuf {
    assert!(
        path.is_file(),
        "{} is missing and was not built, because CARGO is unset, {SERVER_VARIABLE} is set, or {BUILT_VARIABLE}=1",
        path.display()
    );
    path
}

fn build(targets: &[&str]) {
    if let Some(cargo) = cargo().filter(|_| !is_built()) {
        let mut command = cargo_build(&cargo);
        command.args(targets).args(["--profile", profile()]);
        run(command.arg("--target-dir").arg(target_directory()));
    }
}

/// The profile that this test was built with, as an argument of `--profile`.
fn profile() -> &'static str {
    static PROFILE: OnceLock<String> = OnceLock::new();
    PROFILE.get_or_init(|| {
        let directory = profile_directory();
        let name = directory.file_name().and_then(|name| name.to_str());
        // The profiles `dev` and `test` share this directory.
        name.filter(|name| *name != "debug").unwrap_or("test").to_owned()
    })
}

fn cargo_build(cargo: &OsString) -> Command {
    let mut command = Command::new(cargo);
    // ring's build script watches these variables. Inheriting them would rebuild ring and the server on every run.
    for (name, _) in std::env::vars_os() {
        if name
            .to_str()
            .is_some_and(|name| name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_"))
        {
            command.env_remove(name);
        }
    }
    let workspace = Path::new(env!("CARGO_MANIFEST_DIR"))
        .ancestors()
        .nth(2)
        .expect("this crate is in the workspace");
    command
        .arg("build")
        .arg("--quiet")
        .args(WORKSPACE_FEATURES)
        .current_dir(workspace);
    command
}

fn run(command: &mut Command) {
    let output = program::run_for(command, b"", BUILD_TIMEOUT);
    assert_eq!(output.code, Some(0), "{command:?} failed:\n{}", output.stderr);
}

fn cargo() -> Option<OsString> {
    std::env::var_os("CARGO").filter(|path| !path.is_empty())
}

/// `target/<profile>`: the directory of a binary, or the one above a test's `build/<package>/<hash>/out`.
fn profile_directory() -> PathBuf {
    let executable = std::env::current_exe().expect("the test has a path");
    let directory = executable.parent().expect("an executable is in a directory");
    match directory.ancestors().nth(3) {
        Some(build) if directory.ends_with("out") && build.ends_with("build") => build
            .parent()
            .expect("`build` is in the profile's directory")
            .to_owned(),
        _ => directory.to_owned(),
    }
}

fn executable_name(name: &str) -> String {
    format!("{name}{}", std::env::consts::EXE_SUFFIX)
}
