//! Private mounts that are cleaned up automatically.
//!
//! A mount namespace exists while a process is in it. A holder process waits there for the end of its stdin. When the
//! test exits for any reason, the pipe closes, the holder exits, and the kernel removes the mounts.

use std::ffi::{OsStr, OsString};
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{ChildStdin, Command, Stdio};

use super::kill::Process;

/// A mount namespace and its holder.
#[derive(Debug)]
pub struct Namespace {
    holder: Process,
    user_namespace: bool,
    _stdin: ChildStdin,
}

impl Namespace {
    /// Creates a namespace and runs a shell script in it, with `arguments` as `$1`, `$2` …. Fails when the machine does
    /// not permit that.
    pub fn new(script: &str, arguments: &[&OsStr]) -> Result<Namespace, String> {
        let user_namespace = !rustix::process::geteuid().is_root();
        let mut command = Command::new("unshare");
        if user_namespace {
            command.args(["--user", "--map-root-user"]);
        }
        command.args(["--mount", "--propagation", "private", "sh", "-c"]);
        command
            .arg(format!("{script} && echo mounted && exec cat >/dev/null"))
            .arg("sh")
            .args(arguments);
        command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::null());
        let mut child = command
            .spawn()
            .map_err(|error| format!("unshare failed to start: {error}"))?;
        let stdin = child.stdin.take().expect("stdin is a pipe");
        let stdout = child.stdout.take().expect("stdout is a pipe");
        let holder = Process::new(child);
        // No timeout is needed: the script either prints the line or exits.
        let mut line = String::new();
        let read = BufReader::new(stdout).read_line(&mut line);
        if read.is_err() || line != "mounted\n" {
            return Err("mounting in a private namespace is not permitted".to_owned());
        }
        let namespace = Namespace {
            holder,
            user_namespace,
            _stdin: stdin,
        };
        let root = namespace.host_path(Path::new("/"));
        std::fs::read_dir(root).map_err(|error| format!("cannot read the root of the namespace: {error}"))?;
        Ok(namespace)
    }

    /// The command prefix that runs a program in the namespace. The program keeps the pid.
    pub fn enter(&self) -> Vec<OsString> {
        let target = self.holder.pid().to_string();
        let mut words: Vec<OsString> = vec!["nsenter".into(), "--target".into(), target.into()];
        if self.user_namespace {
            words.extend(["--user", "--preserve-credentials"].map(OsString::from));
        }
        words.push("--mount".into());
        words
    }

    /// An absolute path of the namespace, as seen from outside.
    pub fn host_path(&self, path: &Path) -> PathBuf {
        let relative = path.strip_prefix("/").expect("paths in a namespace are absolute");
        Path::new("/proc")
            .join(self.holder.pid().to_string())
            .join("root")
            .join(relative)
    }
}

/// A small tmpfs for full-disk tests.
#[derive(Debug)]
pub struct SmallDisk {
    namespace: Namespace,
    mount_point: PathBuf,
}

impl SmallDisk {
    /// Mounts a tmpfs of `bytes` over `mount_point`. Fails when the machine does not permit that.
    pub fn mount(mount_point: &Path, bytes: u64) -> Result<SmallDisk, String> {
        let script = "mount -t tmpfs -o \"size=$1\" idem-test \"$2\"";
        let namespace = Namespace::new(script, &[bytes.to_string().as_ref(), mount_point.as_os_str()])?;
        Ok(SmallDisk {
            namespace,
            mount_point: mount_point.to_owned(),
        })
    }

    /// The command prefix that runs a program in the namespace.
    pub fn enter(&self) -> Vec<OsString> {
        self.namespace.enter()
    }

    /// The mounted directory, as seen from outside of the namespace.
    pub fn host_path(&self) -> PathBuf {
        self.namespace.host_path(&self.mount_point)
    }
}
