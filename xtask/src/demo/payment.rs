//! A worker dies between two effects of a payment, and its successor finishes the payment.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::UNIX_EPOCH;

use super::output::{say, title};
use crate::failure::Failure;

/// `worker` is the example `payment` of the Rust client.
pub(super) fn show(worker: &Path, address: &str) -> Result<(), Failure> {
    title("7. A worker dies between two effects of a payment, and its successor finishes it")?;
    // The cluster is more than a second old, so this time does not precede its horizon.
    let created_at = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs().to_string();
    let first = ["the bank authorizes", "the ledger accepts", "the worker hangs"];
    run(
        worker,
        address,
        &["order-2003", "1200", &created_at, "--hang"],
        &first,
    )?;

    say("\nThe successor replays two effects, and runs only the missing one:")?;
    let second = ["the receipt is sent", "order-2003 is paid"];
    run(worker, address, &["order-2003", "1200", &created_at], &second)
}

/// Fails unless the worker's first lines begin with `expected`. Kills a worker that hangs.
fn run(worker: &Path, address: &str, arguments: &[&str], expected: &[&str]) -> Result<(), Failure> {
    say(&format!("$ payment redis://{address} {}", arguments.join(" ")))?;
    let mut child = Command::new(worker)
        .arg(format!("redis://{address}"))
        .args(arguments)
        .stdout(Stdio::piped())
        .spawn()
        .map_err(Failure::io("starting the worker"))?;
    let mut lines = BufReader::new(child.stdout.take().expect("stdout is piped")).lines();
    let printed = expected.iter().try_for_each(|expected| {
        let line = lines.next().and_then(Result::ok).unwrap_or_default();
        say(&line)?;
        let wrong = || Failure::new(format!("the worker should print `{expected}`"));
        line.starts_with(expected).then_some(()).ok_or_else(wrong)
    });
    let killed = child.kill().and_then(|()| child.wait());
    killed.map_err(Failure::io("killing the worker"))?;
    if printed.is_ok() && arguments.contains(&"--hang") {
        say(&format!("$ kill -9 {}", child.id()))?;
    }
    printed
}
