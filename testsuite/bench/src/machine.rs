//! Describes the machine and the software versions of a run.

use std::fs;
use std::path::Path;
use std::process::Command;

use idem_harness::process::program::try_run;

use crate::usage;

/// The first version with `SET … IFEQ`.
const REDIS_VERSION_MIN: (u32, u32) = (8, 4);

const INSTALL: &str = "the benchmark needs Redis 8.4 or newer and PostgreSQL 15 or newer. \
    `micromamba create --prefix DIR --channel conda-forge redis-server postgresql` installs both; then put DIR/bin first in PATH";

/// A table for the report. The error names a missing program, before the run spends minutes on the others.
pub(crate) fn describe(idemd: &Path, root: &Path, has_rivals: bool) -> Result<String, String> {
    let mut rows = vec![
        ("commit", commit()),
        ("date", jiff::Timestamp::now().strftime("%F %R UTC").to_string()),
        ("processor", processor()),
        (
            "memory",
            format!("{:.1} GB", usage::machine_memory_bytes() as f64 / 1e9),
        ),
        (
            "kernel",
            format!("Linux {}", read("/proc/sys/kernel/osrelease").trim()),
        ),
        ("file system", file_system(&read("/proc/mounts"), root)),
        ("idemd", output(Command::new(idemd).arg("--version"))?),
    ];
    if has_rivals {
        let version_of = |program| {
            output(Command::new(program).arg("--version")).map_err(|reason| format!("{reason}; {INSTALL}"))
        };
        let redis = version_of("redis-server")?;
        if redis_version(&redis).is_none_or(|version| version < REDIS_VERSION_MIN) {
            return Err(format!("redis-server is too old ({redis}); {INSTALL}"));
        }
        rows.extend([("Redis", redis), ("PostgreSQL", version_of("pg_config")?)]);
    }
    let rows = rows.iter().map(|(name, value)| format!("| {name} | {value} |\n"));
    Ok(format!("| | |\n|---|---|\n{}", String::from_iter(rows)))
}

/// The major and minor version in a line such as `Redis server v=8.4.0 sha=…`.
fn redis_version(line: &str) -> Option<(u32, u32)> {
    let mut numbers = line.split_once(" v=")?.1.split('.');
    Some((numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?))
}

/// The commit of this source tree, marked when the tree has uncommitted changes.
fn commit() -> String {
    let mut git = Command::new("git");
    git.current_dir(env!("CARGO_MANIFEST_DIR")).args([
        "describe",
        "--always",
        "--exclude=*",
        "--dirty=, with changes",
    ]);
    output(&mut git).unwrap_or_else(|_| "unknown".to_owned())
}

fn processor() -> String {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let text = read("/proc/cpuinfo");
    let model = text
        .lines()
        .find_map(|line| line.strip_prefix("model name")?.split_once(": "));
    format!("{cores} × {}", model.map_or("unknown", |(_, name)| name))
}

/// Type and options of the mount that contains `path`. The longest mount point wins, and of equal ones the last.
fn file_system(mounts: &str, path: &Path) -> String {
    let path = fs::canonicalize(path).unwrap_or_else(|_| path.to_owned());
    let candidates = mounts.lines().filter_map(|line| {
        let mut words = line.split_whitespace().skip(1);
        let (mount, kind, options) = (words.next()?, words.next()?, words.next()?);
        path.starts_with(mount)
            .then(|| (mount.len(), format!("{kind} ({options})")))
    });
    let longest = candidates.max_by_key(|(length, _)| *length);
    longest.map_or_else(|| "unknown".to_owned(), |(_, text)| text)
}

fn output(command: &mut Command) -> Result<String, String> {
    Ok(try_run(command)?.trim().to_owned())
}

fn read(path: &str) -> String {
    fs::read_to_string(path).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::file_system;

    #[test]
    fn the_longest_matching_mount_wins() {
        let mounts =
            "/dev/a / ext4 rw 0 0\nproc /proc proc rw 0 0\n/dev/b /nowhere/data xfs rw,noatime 0 0\n";
        for (path, expected) in [
            ("/nowhere/data/x", "xfs (rw,noatime)"),
            ("/nowhere/dat", "ext4 (rw)"),
        ] {
            assert_eq!(file_system(mounts, Path::new(path)), expected);
        }
        assert_eq!(file_system("", Path::new("/")), "unknown");
    }
}
