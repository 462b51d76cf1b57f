//! Backups follow every failover, are loud when they stop, and can be restored with the documented commands.

mod alert;
mod bootstrap;
mod bucket;
pub(crate) mod fetch;
mod guide;
mod machines;
mod metrics_port;
mod new_log;
mod region;
mod repair;
pub(crate) mod s3;
mod unreadable;

use std::path::Path;

use idem_testsuite::nodes::{Node, options};
use idem_testsuite::{files, walctl};

/// The exit code of the guide's check.
fn check(backup: &Path, max_age: &str) -> i32 {
    walctl::run("verify", backup, &["--max-age", max_age]).code
}

#[track_caller]
fn assert_no_server_starts(backup: &Path) {
    let before = files::tree(backup);
    for options in [options(), options().option("shard", "yes")] {
        let failure = Node::with_data(backup, options).refused_start();
        assert!(
            failure.code() == 3 && failure.stderr.contains("walctl restore"),
            "{failure:?}"
        );
    }
    assert!(files::tree(backup) == before);
}
