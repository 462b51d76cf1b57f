//! Help, version, usage errors, completions and man pages.

use crate::support::*;

#[test]
fn help_and_version_go_to_stdout() {
    for (arguments, message) in [
        (&["--version"][..], "walctl "),
        (&["--help"], "walctl verify /var/lib/idemd"),
        (&["--help"], "--generate"),
        (&["restore", "--help"], "--same-deployment"),
        (&["restore", "--help"], "walctl fetch"),
        (&["verify", "--help"], "TORN_TAIL"),
        (&["dump", "--help"], "--from-lsn"),
        (&["history", "--help"], "expired"),
        (&["stat", "--help"], "largest keys"),
        (&["snapshot", "--help"], "--items"),
    ] {
        let output = walctl(arguments);
        assert_eq!(
            (code(&output), stderr(&output)),
            (0, String::new()),
            "{arguments:?}"
        );
        assert!(
            stdout(&output).contains(message),
            "{arguments:?}: {}",
            stdout(&output)
        );
    }
}

#[test]
fn usage_errors_exit_with_64() {
    for arguments in [
        &[][..],
        &["verify"],
        &["dump"],
        &["mend", "x"],
        &["verify", "a", "b"],
        &["--generate", "pie"],
        &["verify", "--key", "k", "a"],
        &["fetch", "redis://u:hunter2@a:1", "--into", "b"],
        &["merge", "a", "--to", "redis://u:hunter2@a:1"],
        &["redis://u:hunter2@a:1"],
    ] {
        let output = walctl(arguments);
        assert_eq!(
            (code(&output), stdout(&output)),
            (64, String::new()),
            "{arguments:?}"
        );
        assert!(!stderr(&output).is_empty() && !stderr(&output).contains("hunter2"));
    }
}

#[test]
fn completions_and_man_pages_are_generated() {
    for (what, message) in [
        ("completions-bash", "--from-lsn"),
        ("completions-zsh", "--from-lsn"),
        ("completions-fish", "from-lsn"),
        ("man", ".TH walctl"),
        ("man-repair", "segment"),
        ("man-help-repair", "damaged"),
        ("man-dump", "from\\-lsn"),
    ] {
        let output = walctl(&["--generate", what]);
        assert_eq!(code(&output), 0, "{what}");
        assert!(stdout(&output).contains(message), "{what}");
    }
}

#[test]
fn a_closed_pipe_is_success() {
    let log = sample();
    let dir = log.path().to_str().unwrap();
    for arguments in [
        &["--help"][..],
        &["--generate", "completions-bash"],
        &["verify", dir],
        &["verify", dir, "--json"],
        &["dump", dir],
        &["history", dir, "pay:1"],
        &["stat", dir],
        &["stat", dir, "--json"],
    ] {
        let mut walctl = start(&mut command(arguments));
        walctl.close_stdout();
        let output = walctl.finish();
        assert_eq!(
            (code(&output), stderr(&output)),
            (0, String::new()),
            "{arguments:?}"
        );
    }
}

/// A reader of the log must never see half of a message. A datagram socket keeps the boundaries of writes.
#[test]
fn a_message_takes_one_write() {
    let (stderr, reader) = std::os::unix::net::UnixDatagram::pair().unwrap();
    start(command(&["stat", "no-such-directory"]).stderr(std::os::fd::OwnedFd::from(stderr))).finish();
    reader.set_nonblocking(true).unwrap();
    let mut first = [0; 4096];
    let length = reader.recv(&mut first).unwrap();
    let first = String::from_utf8_lossy(&first[..length]);
    assert!(first.starts_with("walctl: ") && first.ends_with('\n'), "{first}");
}
