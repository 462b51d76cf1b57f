//! `walctl bootstrap` restores a lost cluster or begins a first log, and never does so for one lost volume or on another day.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use idem_testsuite::cluster::Cluster;
use idem_testsuite::files;
use idem_testsuite::nodes::{Node, options, reserve_port};
use idem_testsuite::process::binaries;
use idem_testsuite::process::kill::Process;
use idem_testsuite::wait::{TIMEOUT, wait_until};
use idem_testsuite::walctl;
use jiff::tz::TimeZone;
use jiff::{Timestamp, ToSpan};

use crate::results::support::{HOUR_MS, assert_replays, complete};

struct Bootstrap {
    process: Process,
    log: PathBuf,
}

impl Bootstrap {
    fn wait_for(&self, words: &str) {
        wait_until(words, || fs::read_to_string(&self.log).unwrap().contains(words));
    }

    #[track_caller]
    fn assert_ends(&self, words: &str) {
        let (status, log) = (
            self.process.wait_exit(TIMEOUT),
            fs::read_to_string(&self.log).unwrap(),
        );
        assert!(
            status.is_some_and(|status| status.success()) && log.contains(words),
            "{log}"
        );
    }
}

#[test]
#[ignore = "slow"]
fn only_the_first_node_of_a_new_cluster_restores_and_only_on_the_date() {
    let old = Node::primary(options());
    complete(&mut old.client(), 0..10, HOUR_MS);
    let backup = old.dir.path().join("backup").display().to_string();
    let fetch = ["--into", &backup, "--until-lsn", &old.info("wal_lsn")];
    assert_eq!(walctl::run("fetch", old.address.to_string(), &fetch).code, 0);

    let ports = [(); 3].map(|()| reserve_port());
    let mut nodes = Cluster::nodes(&options().without("auto-init"));
    for (node, (_, address)) in nodes.iter_mut().zip(&ports) {
        node.options = node
            .options
            .clone()
            .option("metrics-port", address.port().to_string());
    }
    let mut cluster = Cluster::of(nodes);
    let dirs = [0, 1, 2].map(|index| cluster[index].data.clone());
    let bootstrap = |index: usize, days_ago: i64, source: Option<&str>| {
        let date = TimeZone::UTC.to_datetime(Timestamp::now()).date() - days_ago.days();
        let addresses = Vec::from_iter(ports.iter().map(|(_, address)| address.to_string()));
        let log = old.dir.path().join(format!("bootstrap-{}.log", source.is_some()));
        let mut command = Command::new(binaries::walctl());
        command
            .arg("bootstrap")
            .args(source)
            .args(["--date", &date.to_string(), "--nodes", &addresses.join(",")])
            .args(["--node", &addresses[index], "--into"])
            .arg(&dirs[index])
            .stderr(File::create(&log).unwrap());
        let process = Process::new(command.spawn().unwrap());
        Bootstrap { process, log }
    };
    let source = Some(backup.as_str());
    let is_empty = |index: usize| !dirs[index].exists() || files::tree(&dirs[index]).is_empty();

    bootstrap(1, 0, source).assert_ends("this node copies its data");
    for days_ago in [1, -1] {
        bootstrap(0, days_ago, source).assert_ends("the UTC date is");
    }
    // A survivor's data is newer than any backup.
    assert_eq!(
        walctl::run("restore", &backup, &["--into", dirs[1].to_str().unwrap()]).code,
        0
    );
    cluster[1].start();
    bootstrap(0, 0, source).assert_ends("has data or a cluster");
    cluster[1].kill();
    cluster[1].wipe();

    // One silent node could have a cluster.
    cluster[1].start();
    let (restoring, waiting) = (bootstrap(0, 0, source), bootstrap(0, 0, None));
    restoring.wait_for(&format!("{} may have data", ports[2].1));
    assert!(is_empty(0));
    cluster[2].start();
    restoring.assert_ends("restored into");
    waiting.assert_ends("has a log");
    cluster[0].start();
    let primary = cluster.wait_until_whole();
    assert_replays(&cluster[primary], 0..10);
    complete(&mut cluster[primary].client(), 10..20, HOUR_MS);

    // The first node restarts, and then loses its volume while a second node is down.
    cluster[0].kill();
    bootstrap(0, 0, source).assert_ends("has a log");
    cluster[0].wipe();
    cluster[1].kill();
    bootstrap(0, 0, source).assert_ends("has data or a cluster");
    assert!(is_empty(0));
    cluster[0].start();
    cluster[1].start();
    assert_replays(&cluster[cluster.wait_until_whole()], 0..20);
}

/// Runs the command for a single server.
pub(super) fn bootstrap_alone(
    mut walctl: Command,
    source: &str,
    dir: &Path,
    days_ago: i64,
) -> walctl::Output {
    let date = TimeZone::UTC.to_datetime(Timestamp::now()).date() - days_ago.days();
    walctl
        .args(["bootstrap", "--json", source, "--date", &date.to_string()])
        .args(["--nodes", "a:1", "--node", "a:1", "--into"]);
    walctl::output(walctl.arg(dir))
}

#[test]
fn a_first_log_begins_only_on_the_date_and_only_in_an_empty_directory() {
    let mut node = Node::new("first", options().without("auto-init"));
    let dir = node.data.clone();
    let begin = |days_ago| bootstrap_alone(Command::new(binaries::walctl()), "new", &dir, days_ago);
    assert!(begin(1).stderr.contains("the UTC date is"));
    assert_eq!(node.refused_start().code(), 3);

    let cluster = begin(0).last()["cluster"].clone();
    node.start();
    complete(&mut node.client(), 0..10, HOUR_MS);
    node.kill();
    assert!(begin(0).stderr.contains("has a log"));
    node.start();
    assert_eq!(cluster, node.info("deployment_id"));
    assert_replays(&node, 0..10);
}
