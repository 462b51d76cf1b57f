//! Private mounts and networks that are cleaned up automatically.
//!
//! A mount namespace exists while a process is in it. A holder process waits there for the end of its stdin. When the
//! test exits for any reason, the pipe closes, the holder exits, and the kernel removes the mounts.

use std::ffi::{OsStr, OsString};
use std::path::{Path, PathBuf};
use std::process::{ChildStdin, Command, Stdio};
use std::sync::mpsc::RecvTimeoutError;

use super::kill::{Process, read_lines};
use super::program::{TIMEOUT, try_run};

/// A mount or network namespace and its holder.
#[derive(Debug)]
pub struct Namespace {
    holder: Process,
    /// The flag of `unshare` and `nsenter`.
    kind: &'static str,
    user_namespace: bool,
    _stdin: ChildStdin,
}

impl Namespace {
    /// Creates a mount namespace and runs a shell script in it, with `arguments` as `$1`, `$2` …. Fails when the machine does
    /// not permit that.
    pub fn new(script: &str, arguments: &[&OsStr]) -> Result<Namespace, String> {
        Namespace::create("--mount", script, arguments)
    }

    /// Like [`Namespace::new`], but for a network namespace.
    pub fn network(script: &str) -> Result<Namespace, String> {
        Namespace::create("--net", script, &[])
    }

    fn create(kind: &'static str, script: &str, arguments: &[&OsStr]) -> Result<Namespace, String> {
        let user_namespace = !rustix::process::geteuid().is_root();
        let mut command = Command::new("unshare");
        if user_namespace {
            command.args(["--user", "--map-root-user"]);
        }
        command.args([kind, "--propagation", "private", "sh", "-c"]);
        command
            .arg(format!("{script} && echo ready && exec cat >/dev/null"))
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
        match read_lines(stdout).recv_timeout(TIMEOUT) {
            Ok(line) if line == "ready" => {}
            Err(RecvTimeoutError::Timeout) => panic!("{command:?} is not ready after {TIMEOUT:?}"),
            _ => return Err(format!("`unshare {kind}` with `{script}` is not permitted")),
        }
        let namespace = Namespace {
            holder,
            kind,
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
        words.push(self.kind.into());
        words
    }

    /// The process id of the holder, which names the namespace.
    pub fn pid(&self) -> u32 {
        self.holder.pid()
    }

    /// Runs a shell script in the namespace. Fails with the script's output.
    pub fn run(&self, script: &str) -> Result<(), String> {
        let words = self.enter();
        try_run(
            Command::new(&words[0])
                .args(&words[1..])
                .args(["sh", "-c", script]),
        )
        .map(drop)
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

    /// The free bytes.
    pub fn free_bytes(&self) -> u64 {
        let disk = rustix::fs::statvfs(self.host_path()).expect("the disk is mounted");
        disk.f_bavail * disk.f_frsize
    }

    /// Extends the file `filler` until at most `bytes` are free.
    pub fn leave(&self, bytes: u64) {
        let filler = std::fs::File::options()
            .create(true)
            .append(true)
            .open(self.host_path().join("filler"));
        let mut filler = filler.expect("an empty file needs no space");
        while let excess @ 1.. = self.free_bytes().saturating_sub(bytes) {
            // A server may take some of the space first.
            let _ = std::io::copy(&mut std::io::Read::take(std::io::repeat(0), excess), &mut filler);
        }
    }

    /// Lowers the number of inodes until `count` are free, or raises it.
    pub fn leave_inodes(&self, count: u64) {
        let disk = rustix::fs::statvfs(self.host_path()).expect("the disk is mounted");
        let total = disk.f_files - disk.f_ffree + count;
        let script = format!(
            "mount -o remount,nr_inodes={total} '{}'",
            self.mount_point.display()
        );
        self.namespace.run(&script).expect("a tmpfs can be resized");
    }

    /// Undoes [`SmallDisk::leave`].
    pub fn remove_filler(&self) {
        std::fs::remove_file(self.host_path().join("filler")).expect("the filler exists");
    }

    /// The mounted directory, as seen from outside of the namespace.
    pub fn host_path(&self) -> PathBuf {
        self.namespace.host_path(&self.mount_point)
    }
}
