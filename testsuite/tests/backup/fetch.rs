//! `walctl fetch` as a continuous backup.

use std::fs::{self, File};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use idem_testsuite::cluster::Cluster;
use idem_testsuite::files;
use idem_testsuite::http::Connection;
use idem_testsuite::nodes::{
    Node, assert_same_directories, asynchronous, digest, options, outrun_the_log, write_kib,
};
use idem_testsuite::process::kill::Process;
use idem_testsuite::process::log_queue::read_flushed;
use idem_testsuite::process::{IoBytes, binaries, program};
use idem_testsuite::site::Site;
use idem_testsuite::wait::{TIMEOUT, wait_until};
use idem_testsuite::walctl;
use rustix::process::Signal;

use super::new_log::{has_key, set_aside};
use super::{assert_no_server_starts, check};
use crate::results::support::{fill_file, inodes};

pub(crate) struct Fetch {
    process: Process,
    dir: PathBuf,
    log: PathBuf,
}

impl Fetch {
    pub(crate) fn start(addresses: &[SocketAddr], dir: &Path, flags: &str) -> Fetch {
        Fetch::start_with(Command::new(binaries::walctl()), addresses, dir, flags)
    }

    pub(super) fn start_with(
        mut command: Command,
        addresses: &[SocketAddr],
        dir: &Path,
        flags: &str,
    ) -> Fetch {
        let (addresses, log) = (
            Vec::from_iter(addresses.iter().map(SocketAddr::to_string)),
            dir.with_extension("log"),
        );
        command
            .args(["fetch", &addresses.join(","), "--into"])
            .arg(dir)
            .args(flags.split_whitespace());
        let child = command
            .stdout(Stdio::null())
            .stderr(File::create(&log).unwrap())
            .spawn();
        Fetch {
            process: Process::new(child.unwrap()),
            dir: dir.to_owned(),
            log,
        }
    }

    pub(super) fn log(&self) -> String {
        read_flushed(self.process.pid(), || fs::read_to_string(&self.log).unwrap())
    }

    /// The flags must have `--metrics-port 0`.
    pub(super) fn metric(&self, name: &str) -> f64 {
        let log = self.log();
        let port = log
            .lines()
            .find_map(|line| line.split_once("serving metrics on 127.0.0.1:"));
        let address = SocketAddr::from(([127, 0, 0, 1], port.unwrap().1.parse().unwrap()));
        let mut connection = Connection::open(address).unwrap();
        connection.write("GET /metrics HTTP/1.0\r\n\r\n").unwrap();
        let page = String::from_utf8(connection.read_until_closed()).unwrap();
        let value = page
            .lines()
            .find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        value.unwrap().parse().unwrap()
    }

    #[track_caller]
    pub(crate) fn assert_follows(&self, primary: &Node) {
        wait_until("the primary takes a write", || {
            primary
                .try_ask("INCR writes")
                .is_some_and(|reply| reply.starts_with(':'))
        });
        let lsn = primary.number("wal_lsn");
        wait_until("the backup has the write", || {
            walctl::verify(&self.dir)
                .lines
                .last()
                .is_some_and(|verdict| verdict["end_lsn"].as_u64() >= Some(lsn))
        });
        wait_until("the primary knows of the backup", || {
            (0..2000).contains(&age_ms(primary))
        });
    }

    #[track_caller]
    pub(super) fn wait_until_refused_by(&self, addresses: &[SocketAddr]) {
        wait_until("fetch has found that no node listens", || {
            let log = self.log();
            let is_refused = |address| log.contains(&format!("{address}: Connection refused"));
            addresses.iter().all(is_refused)
        });
    }

    #[track_caller]
    pub(super) fn assert_exits(&self, code: i32, words: &str) {
        assert_eq!(
            self.process.wait_exit(TIMEOUT).and_then(|status| status.code()),
            Some(code)
        );
        assert!(self.log().contains(words));
    }
}

impl Drop for Fetch {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!(
                "-- walctl fetch\n{}",
                fs::read_to_string(&self.log).unwrap_or_default()
            );
        }
    }
}

fn age_ms(node: &Node) -> i64 {
    node.info("backup_age_ms").parse().unwrap()
}

#[test]
fn a_running_backup_does_not_hide_a_stopped_one_and_a_new_copy_takes_its_place() {
    let node = Node::primary(options());
    let start = |name| Fetch::start(&[node.address], &node.dir.path().join(name), "");
    let (near, far) = (start("near"), start("far"));
    for fetch in [&near, &far] {
        fetch.assert_follows(&node);
    }
    // A backup confirms its first state only after it has followed for a moment.
    wait_until("the primary knows of both", || node.number("backups") == 2);
    drop(far);
    wait_until("the stopped backup ages", || age_ms(&node) > 2500);
    drop(near);
    let renewing = Fetch::start(&[node.address], &node.dir.path().join("near"), "--renew-after 1s");
    wait_until("the running backup is renewed twice", || {
        node.ask("INCR writes; SAVE");
        renewing.log().matches("made a fresh copy").count() >= 2
    });
    assert!(age_ms(&node) > 2500);
    drop(renewing);
    let _both = [start("near"), start("moved")];
    wait_until("both are current", || age_ms(&node) < 2000);
    assert_eq!(node.number("backups"), 2);
}

#[test]
#[ignore = "slow"]
fn a_backup_follows_its_cluster_and_no_other() {
    let mut cluster = Cluster::three(&options());
    let first = cluster.primary();
    let (addresses, dir) = (cluster.addresses(), cluster[0].dir.path().join("backup"));
    cluster[first].kill();
    let second = cluster.successor_of(first);
    assert_eq!(age_ms(&cluster[second]), -1);
    Fetch::start(&addresses, &dir, "").assert_follows(&cluster[second]);

    // Another server answers at the address of the first node.
    let mut foreign = Node::new("foreign", options());
    foreign.address = addresses[first];
    foreign.options = foreign.options.clone().port(foreign.address.port());
    foreign.start();
    foreign.ask("SET foreign 1");
    Fetch::start(&addresses, &dir.with_file_name("new"), "").assert_exits(6, "different clusters");
    Fetch::start(&[foreign.address], &dir, "").assert_exits(6, "belongs to the cluster");
    let fetch = Fetch::start(&addresses, &dir, "");
    fetch.assert_follows(&cluster[second]);
    assert_eq!(age_ms(&foreign), -1);

    foreign.stop();
    cluster[first].wipe();
    cluster[first].start();
    let old = cluster.wait_until_whole();
    cluster[old].kill();
    fetch.assert_follows(&cluster[cluster.successor_of(old)]);
    assert_eq!(check(&dir, "5m"), 0);
    drop(fetch);
    assert_no_server_starts(&dir);
}

#[test]
fn silence_ends_a_backup_only_before_any_node_has_answered() {
    let mut primary = Node::primary(asynchronous());
    let replica = Node::replica(primary.address, asynchronous());
    replica.catch_up(&primary);
    primary.stop();
    let dir = primary.dir.path().join("backup");
    Fetch::start(&[primary.address], &dir, "").assert_exits(1, "no address leads to its primary");

    let addresses = [primary.address, replica.address];
    let fetch = Fetch::start(&addresses, &dir, "");
    // The first link only asks for the cluster id, and the third one shows that a whole round has ended.
    wait_until("the replica has answered in a search", || {
        replica.logs().matches("this node is a replica").count() >= 3
    });
    replica.stop();
    fetch.wait_until_refused_by(&addresses);
    primary.start();
    fetch.assert_follows(&primary);
}

#[test]
fn a_backup_ages_only_while_it_is_stopped() {
    let primary = Node::primary(options());
    let fetch = Fetch::start(&[primary.address], &primary.dir.path().join("backup"), "");
    fetch.assert_follows(&primary);
    fetch.process.signal(Signal::STOP);
    wait_until("the backup is stale", || {
        age_ms(&primary) > 2500 && check(&fetch.dir, "2s") == 10
    });
    assert_eq!(walctl::verify(&fetch.dir).code, 0);
    assert_no_server_starts(&fetch.dir);

    // The newest record is old now, but the backup lacks nothing.
    fetch.process.signal(Signal::CONT);
    wait_until("the backup is current", || {
        age_ms(&primary) < 2000 && check(&fetch.dir, "2s") == 0
    });
    fs::rename(&fetch.dir, fetch.dir.with_file_name("moved")).unwrap();
    fetch.assert_exits(1, "backup.txt");
}

#[test]
fn a_running_backup_takes_a_new_password_and_exits_without_one() {
    let site = Site::create();
    let (primary, file) = (Node::primary(site.options()), site.dir.path().join("password"));
    fs::write(&file, "CHANGE-replica").unwrap();
    let flags = format!(
        "--metrics-port 0 --user replica --password-file {} {}",
        file.display(),
        site.client_flags().join(" ")
    );
    let fetch = Fetch::start(&[primary.address], &site.dir.path().join("backup"), &flags);
    fetch.assert_follows(&primary);
    // A file that is being written does not replace the password.
    fs::write(&file, "").unwrap();
    wait_until("the alert is raised", || {
        fetch.metric("idem_reload_failed") == 1.0
    });
    primary.ask("CLIENT KILL USER replica");
    wait_until("the backup reconnects", || {
        fetch.log().matches("following").count() >= 2
    });

    fs::write(&file, "second").unwrap();
    primary.ask("ACL SETUSER replica resetpass >second; CLIENT KILL USER replica");
    wait_until("the backup reconnects", || {
        fetch.log().matches("following").count() >= 3
    });
    wait_until("the alert ends", || fetch.metric("idem_reload_failed") == 0.0);
    primary.ask("ACL SETUSER replica resetpass >third; CLIENT KILL USER replica");
    fetch.assert_exits(1, "WRONGPASS");
}

#[test]
fn a_renewal_removes_no_hidden_folder_that_the_first_copy_has_accepted() {
    let primary = Node::primary(options());
    let dir = primary.dir.path().join("backup");
    fs::create_dir_all(dir.join(".notes")).unwrap();
    fs::write(dir.join(".notes/mine"), "").unwrap();
    let fetch = Fetch::start(&[primary.address], &dir, "--renew-after 100ms");
    wait_until("the second renewal stops", || {
        fetch.log().contains(".notes is not part of the old backup")
    });
    let previous = dir.with_extension("previous");
    assert!(previous.join(".notes/mine").exists() && previous.join("control").exists());
}

#[test]
#[ignore = "slow"]
fn renewals_bound_the_backup_and_leave_no_gap() {
    let primary = Node::primary(options());
    let dir = primary.dir.path().join("backup");
    let (previous, new) = (dir.with_extension("previous"), dir.with_extension("new"));
    primary.ask("IDEM old BEGIN f o 600000; IDEM old COMPLETE f o receipt");
    Fetch::start(&[primary.address], &dir, "--renew-after 1d").assert_follows(&primary);
    outrun_the_log(&primary);
    let fetch = Fetch::start(&[primary.address], &dir, "--renew-after 1d");
    fetch.assert_follows(&primary);
    assert_eq!(walctl::dump(&previous, &["--key", "old"]).lines.len(), 2);
    assert!(walctl::dump(&dir, &["--key", "old"]).lines.is_empty());
    assert_eq!(
        walctl::run("replay", &dir, &["--key", "old", "--values"]).last()["result"],
        "receipt"
    );
    drop(fetch);

    // A crash between the two renames.
    fs::rename(&dir, &new).unwrap();
    primary.ask("CONFIG SET wal-keep-bytes 1gb");
    let fetch = Fetch::start(&[primary.address], &dir, "--renew-after 500ms");
    wait_until("the backup is renewed twice under load", || {
        write_kib(&primary, 16);
        assert_eq!(primary.ask("SAVE"), "OK");
        fetch.log().matches("made a fresh copy").count() >= 2
    });
    drop(fetch);
    let fetch = Fetch::start(&[primary.address], &dir, "--renew-after 1d");
    fetch.assert_follows(&primary);
    assert_eq!(check(&dir, "5m"), 0);
    drop(fetch);
    // Only logs with a common range can be compared. The kill may have interrupted the removal of the older copy.
    if previous.join("wal").exists() && walctl::verify(&previous).code == 0 {
        assert_eq!(walctl::run("diff", &previous, &[&dir.to_string_lossy()]).code, 0);
    }
    let lsn = primary.number("wal_lsn");
    primary.stop();
    assert_same_directories(&primary.data, &dir, lsn);
}

#[test]
fn a_renewal_removes_no_other_directory_and_no_record_that_the_primary_lacks() {
    let mut primary = Node::primary(options());
    let (dir, early) = (primary.dir.path().join("backup"), primary.number("wal_lsn"));
    let other = dir.with_extension("new");
    fs::create_dir_all(other.join("photos")).unwrap();
    let fetch = Fetch::start(&[primary.address], &dir, "--renew-after 1s");
    wait_until("the renewal fails", || fetch.log().contains("is not a backup"));
    fetch.assert_follows(&primary);
    drop(fetch);
    fs::remove_dir(other.join("photos")).unwrap();

    primary.stop();
    primary.wipe();
    let flags = [
        "--into",
        primary.data.to_str().unwrap(),
        "--same-deployment",
        "--to-lsn",
        &early.to_string(),
        "--yes",
    ];
    let report = walctl::run("restore", &dir, &flags);
    assert_eq!(report.last()["deployment"], report.last()["cluster"]);
    primary.start();
    let fetch = Fetch::start(&[primary.address], &dir, "--renew-after 100ms");
    wait_until("the new backup is renewed", || {
        fetch.log().contains("made a fresh copy")
    });
    assert!(has_key(&set_aside(&dir)[0], "writes"));
}

#[test]
fn a_renewal_does_not_replace_an_intact_result_file_with_a_damaged_one() {
    let primary = Node::primary(options());
    let dir = primary.dir.path().join("backup");
    let result = "r".repeat(4096);
    primary.ask(&format!("IDEM k BEGIN f o 600000; IDEM k COMPLETE f o {result}"));
    primary.spill();
    assert_eq!(primary.ask("SAVE"), "OK");
    Fetch::start(&[primary.address], &dir, "--renew-after 1d").assert_follows(&primary);

    files::flip(&files::result_files(&primary.data).pop().unwrap(), 2048);
    let fetch = Fetch::start(&[primary.address], &dir, "--renew-after 500ms");
    wait_until("the renewal ends", || {
        fetch.log().contains("made a fresh copy") || fetch.log().contains("cannot replace")
    });
    assert!(fetch.log().contains("made a fresh copy"));
    drop(fetch);

    // The backup has the results of the second file only in its log.
    let fetch = Fetch::start(&[primary.address], &dir, "--renew-after 1d");
    fetch.assert_follows(&primary);
    let second = fill_file(&primary, 0..10);
    assert_eq!(primary.ask("SAVE"), "OK");
    fetch.assert_follows(&primary);
    drop(fetch);
    files::flip(&primary.data.join(second), 2048);
    let fetch = Fetch::start(&[primary.address], &dir, "--renew-after 500ms");
    wait_until("the renewal fails", || {
        fetch.log().contains("damaged result file")
    });
    assert!(!fetch.log().contains("made a fresh copy"));
    fetch.assert_follows(&primary);
    drop(fetch);
    assert_eq!(check(&dir, "5m"), 0);
}

#[test]
fn a_backup_after_a_failover_copies_only_new_files() {
    let old = Node::primary(options().fixed_layout());
    let new = Node::replica(old.address, options().fixed_layout());
    let fetched = old.dir.path().join("fetched");
    let add_file = |node: &Node, numbers| {
        fill_file(node, numbers);
        assert_eq!(node.ask("SAVE"), "OK");
    };
    add_file(&old, 0..1200);
    Fetch::start(&[old.address], &fetched, "").assert_follows(&old);
    let before = inodes(&fetched);
    new.catch_up(&old);
    old.kill();
    new.promote_to_single();

    add_file(&new, 1200..1210);
    add_file(&new, 1210..1220);
    let fetch = Fetch::start(&[new.address], &fetched, "--renew-after 500ms");
    wait_until("the backup is renewed", || {
        fetch.log().contains("made a fresh copy")
    });
    drop(fetch);
    // This run finishes a replacement that the kill has interrupted.
    Fetch::start(&[new.address], &fetched, "--renew-after 1d").assert_follows(&new);
    let after = inodes(&fetched);
    assert!(before.len() == 1 && after.len() == 3 && after.is_superset(&before));
    let lsn = walctl::verify(&fetched).last()["end_lsn"].as_u64().unwrap();
    new.stop();
    assert_eq!(digest(&fetched, lsn), digest(&new.data, lsn));
}

/// A primary with two result files, and a stopped backup that has them and has missed the retained log.
fn outrun_backup(results_per_file: u32) -> (Node, PathBuf, [PathBuf; 2]) {
    let primary = Node::primary(options());
    let dir = primary.dir.path().join("backup");
    let names = [0, results_per_file].map(|first| fill_file(&primary, first..first + results_per_file));
    primary.save();
    Fetch::start(&[primary.address], &dir, "").assert_follows(&primary);
    outrun_the_log(&primary);
    (primary, dir, names)
}

#[test]
fn a_returning_backup_follows_before_it_reads_its_old_files() {
    let [small, large] = [100, 2100].map(|results_per_file| {
        let (primary, dir, _) = outrun_backup(results_per_file);
        // This obstacle ends the process at the moment when the new copy has caught up.
        fs::create_dir_all(dir.with_extension("previous").join("obstacle")).unwrap();
        let script = r#""$0" fetch "$1" --into "$2" --renew-after 1d 2>&1; cat /proc/$$/io; true"#;
        let mut shell = Command::new("sh");
        shell
            .args(["-c", script])
            .arg(binaries::walctl())
            .arg(primary.address.to_string())
            .arg(&dir);
        let output = program::run(&mut shell, b"").stdout;
        assert!(
            output.contains("following") && output.contains("previous is not a backup"),
            "{output}"
        );
        IoBytes::parse(&output)
    });
    println!("with 0.2 MB of results: {small:?}; with 4.3 MB: {large:?}");
    assert!(large.read < small.read + (1 << 20) && large.written < small.written + (1 << 20));
}

#[test]
fn a_returning_backup_replaces_or_reports_its_damaged_files() {
    let (primary, dir, [repairable, lost]) = outrun_backup(10);
    for file in [dir.join(&repairable), dir.join(&lost), primary.data.join(&lost)] {
        files::flip(&file, 2048);
    }
    let fetch = Fetch::start(&[primary.address], &dir, "--renew-after 1d");
    wait_until("the check ends", || fetch.log().contains("1 remain damaged"));
    assert!(
        fetch
            .log()
            .contains(&format!("cannot replace {}", lost.display()))
    );
    assert!(fs::read(dir.join(&repairable)).unwrap() == fs::read(primary.data.join(&repairable)).unwrap());
    fetch.assert_follows(&primary);
    assert_eq!(check(&dir, "5m"), 4);
    drop(fetch);

    // The next copy does not take a file that is known to be damaged.
    files::flip(&primary.data.join(&lost), 2048);
    outrun_the_log(&primary);
    let fetch = Fetch::start(&[primary.address], &dir, "--renew-after 1d");
    wait_until("the check ends", || fetch.log().contains("0 remain damaged"));
    assert!(!fetch.log().contains("replaced"));
    assert_eq!(walctl::verify(&dir).code, 0);
}
