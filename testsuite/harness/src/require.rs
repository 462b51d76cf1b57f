//! Reports tests that cannot run on this machine.

use std::ffi::OsStr;
use std::fs::File;
use std::io::Write;
use std::process::{Child, Command, Stdio};
use std::sync::OnceLock;

/// When this variable is 1, as in CI, [`skip`] fails the test.
const REQUIRE_VARIABLE: &str = "IDEM_REQUIRE_ALL";

/// Names a file that collects the skips of all test processes. `.ci/run` prints it at the end.
const LIST_VARIABLE: &str = "IDEM_SKIPPED_FILE";

/// Prints its input after the test process has exited. The test runner of `cargo test` has no hook for its end.
const SUMMARY_SCRIPT: &str = r#"skips=$(sort)
printf '%s SKIPPED, although counted as passed:\n%s\n\n' "$(printf '%s\n' "$skips" | wc -l)" "$skips" >&2"#;

/// Whether `program --version` succeeds.
pub fn is_installed(program: impl AsRef<OsStr>) -> bool {
    let output = Command::new(program).arg("--version").output();
    output.is_ok_and(|output| output.status.success())
}

/// Reports that a test lacks a tool or a privilege. Panics with `IDEM_REQUIRE_ALL=1`.
///
/// The end of the run counts and names all skips, also if the test runner captures the output.
#[track_caller]
pub fn skip(test: &str, reason: &str) {
    let line = format!(
        "  {test} ({}): {}\n",
        std::panic::Location::caller(),
        reason.trim().replace('\n', " ")
    );
    let listed = match std::env::var_os(LIST_VARIABLE) {
        Some(path) => File::options()
            .create(true)
            .append(true)
            .open(path)
            .and_then(|mut file| file.write_all(line.as_bytes())),
        None => summary()
            .stdin
            .as_ref()
            .expect("stdin is a pipe")
            .write_all(line.as_bytes()),
    };
    listed.expect("the list of skips is writable");
    let is_required = std::env::var_os(REQUIRE_VARIABLE).is_some_and(|value| value == "1");
    assert!(
        !is_required,
        "{test} cannot run here ({reason}), and {REQUIRE_VARIABLE}=1 forbids skipping it"
    );
}

fn summary() -> &'static Child {
    static SUMMARY: OnceLock<Child> = OnceLock::new();
    SUMMARY.get_or_init(|| {
        let mut shell = Command::new("sh");
        shell
            .args(["-c", SUMMARY_SCRIPT])
            .stdin(Stdio::piped())
            .stdout(Stdio::null());
        shell.spawn().expect("sh is installed")
    })
}
