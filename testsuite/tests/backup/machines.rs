//! Runs the marked blocks of the manuals without root and without systemd.
//!
//! A machine is a directory and a loopback address, which replace the paths and addresses of each block. `systemctl`
//! reports to the test, which runs the `ExecStart` of the shipped unit. `packaging/check` uses a real systemd instead.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};

use idem_testsuite::docs::matches;
use idem_testsuite::process::binaries;
use idem_testsuite::process::kill::Process;
use idem_testsuite::process::program::{self, Running};
use idem_testsuite::testdir::TestDir;
use idem_testsuite::wait::{TIMEOUT, wait_until};
use rustix::process::Signal;

const REPOSITORY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");
const REQUEST: &str = "request for systemd: ";

/// The block after `<!-- check: NAME -->`.
pub(super) fn block(name: &str) -> String {
    let pages = [
        "tutorials/deployment.md",
        "guides/backup.md",
        "guides/gateway.md",
        "guides/repair.md",
        "guides/restore.md",
        "guides/runbook.md",
        "guides/undo-a-deletion.md",
    ];
    let found = pages.iter().find_map(|page| {
        let text = fs::read_to_string(format!("{REPOSITORY}/docs/{page}")).unwrap();
        let (_, rest) = text.split_once(&format!("<!-- check: {name} -->\n```sh\n"))?;
        Some(rest.split_once("```")?.0.to_owned())
    });
    found.unwrap_or_else(|| panic!("no page has the block {name}"))
}

/// Asserts that `output` is what the deployment tutorial shows after `<!-- prints: NAME -->`.
#[track_caller]
pub(super) fn assert_prints(name: &str, output: &str) {
    let page = fs::read_to_string(format!("{REPOSITORY}/docs/tutorials/deployment.md")).unwrap();
    let marker = format!("<!-- prints: {name} -->\n```text\n");
    let (_, rest) = page.split_once(&marker).expect("the page shows this output");
    let (shown, _) = rest.split_once("```").unwrap();
    assert!(
        matches(&stable_lines(shown), &stable_lines(output)),
        "the page does not show this output of `{name}`:\n{output}"
    );
}

/// The lines that are not empty, with one `#` for each run of words that differ between deployments.
///
/// Those are the words with a digit other than `0` and `1`, paths, the units of sizes, and a node's role and lag, which a busy machine can change.
fn stable_lines(text: &str) -> Vec<String> {
    let has_digit = |word: &str| word.contains(|letter: char| letter.is_ascii_digit());
    let stable = |line: &str| {
        let is_node = line.contains(":6380  ");
        let mut words = Vec::from_iter(line.split_whitespace().map(|word| match word {
            "B" | "KiB" | "MiB" | "GiB" | "TiB" => "#",
            "primary" | "replica" | "-" if is_node => "#",
            "0" | "1" if !is_node => word,
            _ if has_digit(word) || word.starts_with('/') => "#",
            _ => word,
        }));
        words.dedup_by(|next, last| *next == "#" && *last == "#");
        words.join(" ")
    };
    text.lines().map(stable).filter(|line| !line.is_empty()).collect()
}

/// Machine N has the address that the manuals write as 10.0.0.N.
pub(super) struct Machines {
    units: BTreeMap<(u8, String), Process>,
    /// The first three bytes of addresses that no other test uses. The manuals' fixed ports are free there.
    pub(super) network: String,
    dir: TestDir,
}

impl Machines {
    pub(super) fn new(count: u8) -> Machines {
        static TESTS: AtomicU32 = AtomicU32::new(0);
        let number = std::process::id() * 7 + TESTS.fetch_add(1, Ordering::Relaxed);
        let network = format!("127.{}.{}.", 1 + number / 256 % 250, number % 256);
        let machines = Machines {
            units: BTreeMap::new(),
            network,
            dir: TestDir::in_memory("machines", 1, 2 << 30),
        };
        for n in 1..=count {
            for path in [
                "root",
                "etc/idemd",
                "etc/idem-gateway",
                "var/lib/idemd",
                "var/backups/idemd",
            ] {
                fs::create_dir_all(machines.path(n, path)).unwrap();
            }
        }
        machines
    }

    pub(super) fn path(&self, n: u8, path: &str) -> PathBuf {
        self.dir.path().join(n.to_string()).join(path)
    }

    fn localize(&self, n: u8, text: &str) -> String {
        let mut text = text
            .replace("%d", "/etc/idem-gateway")
            .replace("/usr/share/doc/idemd", &format!("{REPOSITORY}/docs"))
            .replace("/usr/share/idemd", &format!("{REPOSITORY}/packaging"))
            .replace("/usr/bin", &programs().to_string_lossy())
            .replace("-o idemd -g idemd", "")
            .replace("-g idem-gateway-files", "")
            .replace("127.0.0.1:", &format!("{}{n}:", self.network))
            .replace("10.0.0.", &self.network);
        for path in ["etc/idem", "etc/systemd", "var/lib/idemd", "var/backups/idemd"] {
            text = text.replace(&format!("/{path}"), &self.path(n, path).to_string_lossy());
        }
        text
    }

    /// Runs a script in the machine's working directory. Returns its output if every command has succeeded.
    pub(super) fn try_on(&mut self, n: u8, script: &str) -> Result<String, String> {
        let script = format!(
            "exec 2>&1; systemctl() {{ echo; echo \"{REQUEST}$*\"; read -r; }}; chown() {{ :; }}; groupadd() {{ :; }}\n{}",
            self.localize(n, script)
        );
        let path = format!("{}:{}", programs().display(), std::env::var("PATH").unwrap());
        let mut command = Command::new("timeout");
        command
            .args(["120", "bash", "-ec", &script])
            .current_dir(self.path(n, "root"))
            .env_clear()
            .env("PATH", path);
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut shell = Running::start(&mut command, program::TIMEOUT).unwrap();
        let mut output = String::new();
        while let Some(line) = shell.next_line() {
            match line.strip_prefix(REQUEST) {
                Some(arguments) => {
                    self.systemctl(n, arguments);
                    writeln!(shell.stdin.as_ref().unwrap()).unwrap();
                }
                None => output += &(line + "\n"),
            }
        }
        if shell.finish().status.success() {
            Ok(output)
        } else {
            Err(format!("{script}\n{output}"))
        }
    }

    #[track_caller]
    pub(super) fn on(&mut self, n: u8, script: &str) -> String {
        self.try_on(n, script)
            .unwrap_or_else(|output| panic!("machine {n} has failed:\n{output}"))
    }

    /// Shows the backups of the machine `from` on the machine `to`.
    pub(super) fn mount_backups(&self, from: u8, to: u8) {
        let [backups, mount] = [from, to].map(|n| self.path(n, "var/backups/idemd"));
        if !mount.is_symlink() {
            fs::remove_dir(&mount).unwrap();
            std::os::unix::fs::symlink(backups, mount).unwrap();
        }
    }

    /// Copies files between two working directories.
    pub(super) fn copy(&mut self, from: u8, files: &str, to: u8) {
        self.on(from, &format!("cp {files} {}", self.path(to, "root").display()));
    }

    fn systemctl(&mut self, n: u8, arguments: &str) {
        let (action, unit) = arguments.rsplit_once(' ').unwrap_or((arguments, ""));
        let signal = match action {
            "daemon-reload" => return,
            "start" if self.units.contains_key(&(n, unit.to_owned())) => return,
            "start" | "enable --now" => return self.start(n, unit),
            "restart" => {
                self.systemctl(n, &format!("stop {unit}"));
                return self.start(n, unit);
            }
            "stop" => Signal::TERM,
            "kill --signal KILL" => Signal::KILL,
            _ => panic!("the test does not know `systemctl {arguments}`"),
        };
        if let Some(process) = self.units.remove(&(n, unit.to_owned())) {
            process.signal(signal);
            process.wait_exit(TIMEOUT).expect("the unit stops");
        }
    }

    fn start(&mut self, n: u8, unit: &str) {
        let (template, instance) = unit.split_at(unit.find('@').map_or(unit.len(), |at| at + 1));
        let text = fs::read_to_string(format!("{REPOSITORY}/packaging/systemd/{template}.service")).unwrap();
        let text = self.localize(n, &text.replace("%i", instance));
        let setting = |name| {
            text.lines()
                .find_map(|line| line.strip_prefix(name)?.strip_prefix('='))
        };
        let mut line = setting("ExecStart").unwrap().to_owned();
        let environment =
            setting("EnvironmentFile").map_or(String::new(), |path| fs::read_to_string(path).unwrap());
        let variables = Vec::from_iter(environment.lines().filter_map(|line| line.split_once('=')));
        for (name, value) in &variables {
            line = line.replace(&format!("${name}"), value);
        }
        if unit == "idemd" {
            // The file is a copy of an example, so it has the real paths. Small files keep the test cheap.
            let config = self.localize(
                n,
                &fs::read_to_string(self.path(n, "etc/idemd/idemd.toml")).unwrap(),
            );
            fs::write(self.path(n, "etc/idemd/local.toml"), config).unwrap();
            line =
                line.replace("idemd.toml", "local.toml") + " --wal-segment-bytes 1mb --result-memory-bytes 1";
        }
        let (mut words, ready) = (line.split_whitespace(), self.path(n, "ready"));
        let log = File::options()
            .create(true)
            .append(true)
            .open(self.path(n, "journal"));
        let mut command = Command::new(words.next().unwrap());
        command
            .args(words)
            .envs(variables)
            .stdout(File::create(&ready).unwrap())
            .stderr(log.unwrap());
        self.units
            .insert((n, unit.to_owned()), Process::new(command.spawn().unwrap()));
        if setting("Type") == Some("notify") {
            wait_until(&format!("{unit} is ready on machine {n}"), || {
                fs::read_to_string(&ready).unwrap().contains("ready")
            });
        }
    }
}

impl Drop for Machines {
    fn drop(&mut self) {
        for n in (1..10).filter(|_| std::thread::panicking()) {
            let _ = fs::read_to_string(self.path(n, "journal"))
                .inspect(|text| eprintln!("-- machine {n}\n{text}"));
        }
    }
}

fn programs() -> &'static Path {
    binaries::idemd().parent().unwrap()
}
