//! Machines with a wrong wall clock.

use std::fs;
use std::process::Command;

use idem_protocol::control::Control;

use super::node::Node;
use super::replies::text;
use crate::process::{IdemdOptions, program};

/// Options for a machine whose wall clock is off by `offset`, such as `+1h`. Panics without `faketime`.
///
/// The `faketime` program forks, so the test uses its library.
pub fn with_shifted_clock(options: IdemdOptions, offset: &str) -> IdemdOptions {
    // The program fails if a killed process with the same pid has left its shared memory.
    let mut faketime = Command::new("faketime");
    faketime.args(["-m", "-f", offset, "printenv", "LD_PRELOAD"]);
    let library = (0..10)
        .find_map(|_| program::try_run(&mut faketime).ok())
        .expect("this test needs faketime");
    options
        .env("LD_PRELOAD", library.trim())
        .env("FAKETIME", offset)
        .env("FAKETIME_DONT_FAKE_MONOTONIC", "1")
}

/// Makes the next start of a stopped node find that its machine has rebooted. Only the wall clock then knows the downtime.
#[track_caller]
pub fn reboot(node: &Node) {
    assert!(!node.is_running(), "a reboot stops the server");
    let path = node.data.join("control");
    // A node that has never run has no mark of its boot.
    let Ok(bytes) = fs::read(&path) else { return };
    let mut control = Control::decode(&bytes).expect("the control file is intact");
    if let Some(mark) = &mut control.boot_mark {
        mark.boot.0 = [0; 16];
        fs::write(path, control.encode()).expect("a directory of the test is writable");
    }
}

/// The difference between the server's clock and the real time.
pub fn seconds_ahead(node: &Node) -> i64 {
    let time = node.client().ask("TIME");
    let seconds: i64 = text(&time.as_items().expect("an array")[0])
        .parse()
        .expect("a number");
    seconds - jiff::Timestamp::now().as_second()
}
