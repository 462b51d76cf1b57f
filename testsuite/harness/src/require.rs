//! Reports tests that cannot run on this machine.

use std::ffi::OsStr;
use std::io::Write;
use std::process::Command;

/// When this variable is 1, as in CI, [`skip`] fails the test.
pub const REQUIRE_VARIABLE: &str = "IDEM_REQUIRE_ALL";

/// Whether `program --version` succeeds.
pub fn is_installed(program: impl AsRef<OsStr>) -> bool {
    let output = Command::new(program).arg("--version").output();
    output.is_ok_and(|output| output.status.success())
}

/// Reports that a test is skipped because a tool is missing. Panics with `IDEM_REQUIRE_ALL=1`.
///
/// The line bypasses the test runner's output capture, so that a passing run shows it too.
pub fn skip(test: &str, reason: &str) {
    let required = std::env::var_os(REQUIRE_VARIABLE).is_some_and(|value| value == "1");
    assert!(
        !required,
        "{test} cannot run here ({reason}), and {REQUIRE_VARIABLE}=1 forbids skipping it"
    );
    let _ = writeln!(std::io::stderr(), "SKIPPED {test}: {reason}");
}

/// Reports that a test is skipped for lack of a privilege, such as mounting. Never fails the test, because a job inside
/// a container cannot grant itself privileges.
pub fn not_permitted(test: &str, reason: &str) {
    let _ = writeln!(std::io::stderr(), "SKIPPED {test}: {reason}");
}
