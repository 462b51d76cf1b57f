//! The next step for a directory on which no server starts. The server and `walctl verify` print the same text.

use std::path::{Path, PathBuf};

use idem_protocol::control::Role;
use idem_protocol::names::RAFT_NAME;

use super::report::{LogReport, Verdict};

/// The first question about a primary's log that cannot be used without a loss.
pub const ASK_FOR_REPLICA: &str = "Does this server have a replica? Unless this server has served without it, that replica has every \
    record that a client has seen, so this log is not needed. Then keep this directory as it is, and run `idemctl status` with both addresses.";

/// Whether other nodes serve this log. A repair that begins a new history would then give a key two owners.
pub fn has_other_nodes(report: &LogReport, dir: &Path) -> bool {
    match &report.control {
        Some(control) => control.role != Role::Primary,
        None => dir.join(RAFT_NAME).try_exists().unwrap_or(true),
    }
}

/// The next steps after `dir` was refused with `report`. The last line is the [`repair_command`].
pub fn refusal_advice(report: &LogReport, dir: &Path) -> String {
    let first = match report.verdict {
        Verdict::Foreign => {
            "use the version that wrote these files, and check the mounts. If damage remains, "
        }
        Verdict::IoError => "check the permissions and the disk. If the file stays unreadable, ",
        Verdict::Hole if !report.is_truncated() => {
            "check the mounts. Without the start of the log, you may have to restore a backup.\nOtherwise "
        }
        _ => "",
    };
    let role = report.control.as_ref().map(|control| control.role);
    let rejoin = if role == Some(Role::ClusterNode) && matches!(report.verdict, Verdict::Rot | Verdict::Hole)
    {
        "let the node run. It copies the log of a primary, and keeps these files in diverged/. If it exits, start it \
         with an empty directory and --cluster-nodes.\nOnly if the cluster is lost, "
    } else if role == Some(Role::Replica) {
        "keep this directory. If the primary of this replica runs, `idemctl status` with both addresses names the \
         steps.\nOnly if that primary is lost, "
    } else if has_other_nodes(report, dir) {
        "keep this directory, and start the node with an empty directory and --cluster-nodes. It copies the \
         cluster's data.\nOnly if the cluster is lost, "
    } else {
        ""
    };
    // A repair drops the damaged records, which a replica may have.
    let question = match role {
        Some(Role::Primary) => format!("{ASK_FOR_REPLICA}\n"),
        _ => String::new(),
    };
    format!(
        "{question}Next: {first}{rejoin}repair the directory. Add --from with the directory of a replica or a backup, if you have one. \
         The command asks before any loss:\n  {}",
        repair_command(report, dir)
    )
}

/// The shell command that repairs `dir` without the help of another node.
pub fn repair_command(report: &LogReport, dir: &Path) -> String {
    let flag = if has_other_nodes(report, dir) {
        " --new-cluster"
    } else {
        ""
    };
    format!("walctl repair {}{flag}", shell_quote(&unambiguous(dir)))
}

/// The shell command that restores the backup `dir` into an unused directory beside it.
pub fn restore_command(dir: &Path) -> String {
    let dir = unambiguous(dir);
    let mut new = dir.with_added_extension("restored");
    for number in 2..100 {
        if new.exists() {
            new = dir.with_added_extension(format!("restored-{number}"));
        }
    }
    format!(
        "walctl restore {} --into {}",
        shell_quote(&dir),
        shell_quote(&new)
    )
}

/// Paths such as `.` have no name to extend, and a leading `-` would be parsed as an option.
fn unambiguous(dir: &Path) -> PathBuf {
    if dir.file_name().is_none() || dir.to_string_lossy().starts_with('-') {
        dir.canonicalize().unwrap_or_else(|_| dir.to_owned())
    } else {
        dir.to_owned()
    }
}

/// The path as one word of a shell command.
pub fn shell_quote(path: &Path) -> String {
    let text = path.to_string_lossy();
    if text
        .chars()
        .all(|c| c.is_alphanumeric() || "/._-+,:@".contains(c))
    {
        return text.into_owned();
    }
    format!("'{}'", text.replace('\'', r"'\''"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_restore_command_is_quoted_and_names_an_unused_sibling() {
        for (dir, arguments) in [
            ("/no/data/", "/no/data/ --into /no/data.restored"),
            ("it's here", r"'it'\''s here' --into 'it'\''s here.restored'"),
        ] {
            assert_eq!(
                restore_command(Path::new(dir)),
                format!("walctl restore {arguments}")
            );
        }
        let parent = tempfile::tempdir().unwrap();
        std::fs::create_dir(parent.path().join("data.restored")).unwrap();
        assert!(restore_command(&parent.path().join("data")).ends_with("/data.restored-2"));
    }
}
