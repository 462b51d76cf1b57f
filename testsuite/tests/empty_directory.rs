//! By default, an empty directory copies a log or waits for one, and only `walctl init` begins one.

use std::fs;
use std::os::unix::fs::{MetadataExt, chown};
use std::path::{Path, PathBuf};
use std::process::Command;

use idem_testsuite::cluster::{Cluster, WITNESS};
use idem_testsuite::nodes::{Node, options};
use idem_testsuite::process::{Daemon, IdemdOptions, Strace, binaries, program};
use idem_testsuite::shards::{Shard, Shards};
use idem_testsuite::testdir::TestDir;
use idem_testsuite::wait::{TIMEOUT, wait_until};
use idem_testsuite::{files, walctl};

const CHARGE: &str = "IDEM order BEGIN f first 600000; IDEM order COMPLETE f first receipt";
const RETRY: &str = "IDEM order BEGIN f second 600000";

/// The server's default, which the harness overrides for other tests.
fn guarded() -> IdemdOptions {
    options().without("auto-init")
}

/// Returns the cluster id.
#[track_caller]
fn init(dir: &Path) -> String {
    let output = walctl::run("init", dir, &[]);
    assert!(
        output.code == 0 && output.stderr.contains("start idemd"),
        "{output:?}"
    );
    output.last()["cluster"].as_str().unwrap().to_owned()
}

#[track_caller]
fn assert_init_refuses(dir: &Path, words: &str) {
    let before = files::tree(dir);
    let output = walctl::run("init", dir, &[]);
    assert!(output.code == 1 && output.stderr.contains(words), "{output:?}");
    assert!(files::tree(dir) == before);
}

/// Returns the message.
#[track_caller]
fn assert_start_fails(node: &Node, options: &IdemdOptions, code: i32) -> String {
    let failure = node.refused_start_with(options);
    assert_eq!(failure.code(), code, "{failure:?}");
    failure.stderr
}

#[track_caller]
fn assert_exits(node: &Node, words: &str) {
    assert_eq!(node.server().wait_exit(TIMEOUT).code(), Some(2));
    node.wait_for_log(words);
}

/// Leaves an empty mount point, and returns the volume.
fn unmount(node: &Node) -> PathBuf {
    let volume = node.dir.path().join("volume");
    fs::rename(&node.data, &volume).unwrap();
    fs::create_dir(&node.data).unwrap();
    volume
}

fn mount(node: &Node, volume: &Path) {
    node.wipe();
    fs::rename(volume, &node.data).unwrap();
}

#[test]
fn a_server_does_not_start_without_its_volume() {
    let mut node = Node::new("single", guarded());
    for options in [guarded(), guarded().option("shard", "yes")] {
        assert_start_fails(&node, &options, 3);
        assert!(!node.data.exists());
    }
    fs::create_dir_all(node.data.join("lost+found")).unwrap();
    let id = init(&node.data);
    assert_eq!(walctl::run("verify", &node.data, &["--deep"]).code, 0);
    let initialized_ms = walctl::dump(&node.data, &[]).lines[0]["time_ms"]
        .as_u64()
        .unwrap();
    node.start();
    assert_eq!(
        [node.info("deployment_id"), node.info("idem_horizon_cause")],
        [&id, "new_deployment"]
    );
    assert!(node.number("idem_horizon_ms") > initialized_ms);
    node.ask(CHARGE);
    node.kill();

    let volume = unmount(&node);
    let message = assert_start_fails(&node, &node.options, 3);
    assert!(
        ["mount", "walctl restore", "walctl init"]
            .iter()
            .all(|way| message.contains(way)),
        "{message}"
    );
    assert_eq!(fs::read_dir(&node.data).unwrap().count(), 0);
    mount(&node, &volume);
    node.start();
    assert!(node.ask(RETRY).contains("receipt"));
}

#[test]
fn every_program_takes_a_volume_with_the_folders_of_its_storage_for_empty() {
    let source = Node::primary(options());
    source.ask(CHARGE);
    source.settle();
    let address = source.address.to_string();
    let fill = |dir: &Path, files: &[&str]| {
        for path in files.iter().map(|file| dir.join(file)) {
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, "not ours").unwrap();
        }
    };
    let of_storage = ["lost+found/#12", ".snapshot/hourly.0/control", ".zfs/shares/a"];
    for (other, name) in [
        ("", ""),
        (".profile", ".profile"),
        ("photos/a", "photos"),
        (".old/control", ".old"),
    ] {
        let mut server = Node::new("volume", options());
        let [begun, restored, fetched] =
            ["begun", "restored", "fetched"].map(|name| server.dir.path().join(name));
        let files = Vec::from_iter(of_storage.into_iter().chain((!other.is_empty()).then_some(other)));
        let dirs = [&begun, &restored, &fetched, &server.data.clone()].map(PathBuf::clone);
        dirs.iter().for_each(|dir| fill(dir, &files));

        let restore = ["--into", restored.to_str().unwrap(), "--yes"];
        for output in [
            walctl::run("init", &begun, &[]),
            walctl::run("restore", &source.data, &restore),
        ] {
            assert!(
                output.code == i32::from(!other.is_empty()) && output.stderr.contains(name),
                "{output:?}"
            );
        }
        let fetch = Daemon::start(
            Command::new(binaries::walctl())
                .args(["fetch", &address, "--into"])
                .arg(&fetched),
        );
        server.start();
        if other.is_empty() {
            wait_until("walctl has a copy", || fetched.join("control").exists());
            server.wait_for_log("has no log; if the path is wrong");
        } else {
            fetch.logged(&format!("contains {name} and no log"));
            server.wait_for_log(&format!("unknown entry `{name}`"));
        }
        for path in dirs
            .iter()
            .flat_map(|dir| files.iter().map(|file| dir.join(file)))
        {
            assert_eq!(fs::read_to_string(path).unwrap(), "not ours");
        }
    }
}

#[test]
fn a_wrong_path_is_refused_with_a_command_that_a_shell_can_run() {
    for flags in [&[][..], &["--dir", "ada's data/$HOME"]] {
        let home = TestDir::new("elsewhere", 1);
        let mut idemd = Command::new(binaries::idemd());
        idemd
            .args(["--port", "0", "--wal-segment-bytes", "1mb"])
            .args(flags)
            .current_dir(home.path());
        let refused = Daemon::start(&mut idemd);
        assert_eq!(refused.wait_exit(TIMEOUT).and_then(|exit| exit.code()), Some(3));
        assert_eq!(fs::read_dir(home.path()).unwrap().count(), 0);
        refused.logged("idemd --dev");

        // The command works in any directory.
        let advice = refused.logged("only for a new deployment");
        let (_, arguments) = advice.split_once("walctl ").unwrap();
        let mut shell = Command::new("sh");
        shell
            .arg("-c")
            .arg(format!("\"$0\" {arguments}"))
            .arg(binaries::walctl());
        let other = TestDir::new("operator", 1);
        assert_eq!(program::run(shell.current_dir(other.path()), b"").code, Some(0));
        assert!(Daemon::start(&mut idemd).ready_line().contains("role=primary"));
    }
}

#[test]
fn a_replica_needs_no_init_and_refuses_one() {
    let primary = Node::primary(options());
    primary.ask(CHARGE);
    let mut replica = Node::replica(primary.address, guarded());
    replica.catch_up(&primary);
    replica.stop();
    assert_init_refuses(&replica.data, "already has a log");
    replica.wipe();
    init(&replica.data);
    assert!(assert_start_fails(&replica, &replica.options, 3).contains("belongs to a primary"));
    replica.wipe();
    replica.start();
    replica.catch_up(&primary);
}

#[test]
fn init_changes_no_directory_that_is_in_use() {
    let node = Node::primary(options());
    node.ask(CHARGE);
    assert!(
        walctl::run("init", &node.data, &[])
            .stderr
            .contains("running server")
    );
    node.stop();
    assert_init_refuses(&node.data, "already has a log");
    assert_init_refuses(&node.data.join("wal"), "inside the data directory");
    assert_init_refuses(node.dir.path(), "is not empty");
    fs::remove_file(node.data.join("control")).unwrap();
    assert_init_refuses(&node.data, "walctl verify");
    node.wipe();
    init(&node.data);
    assert_init_refuses(&node.data, "already has a log");
}

#[test]
#[ignore = "needs root and strace"]
fn a_killed_init_is_repeated_and_leaves_all_files_to_the_owner() {
    const OWNER: u32 = 65532;
    for call in ["fsync", "fdatasync"] {
        for step in 1.. {
            let mut node = Node::new("killed", guarded());
            // The node has waited for its cluster, so init must first remove a log.
            let options = node.options.clone();
            node.options = options.clone().option(
                "cluster-nodes",
                format!("{},127.0.0.1:1,127.0.0.1:2", node.cluster_address()),
            );
            node.start();
            node.stop();
            node.options = options;
            chown(&node.data, Some(OWNER), Some(OWNER)).unwrap();
            let fault = format!("{call}:signal=KILL:when={step}");
            let strace = Strace::launch(&node.dir.path().join("trace"), &[&fault]);
            let mut command = Command::new(&strace[0]);
            command
                .args(&strace[1..])
                .arg(binaries::walctl())
                .arg("init")
                .arg(&node.data);
            let has_finished = program::run(&mut command, b"").code == Some(0);

            let again = walctl::run("init", &node.data, &[]);
            assert!(
                again.code == 0 || again.stderr.contains("already has a log"),
                "{fault}: {again:?}"
            );
            assert_eq!(
                walctl::dump(&node.data, &[]).lines[0]["reason"],
                "restore",
                "{fault}"
            );
            for file in files::tree(&node.data)
                .into_keys()
                .filter(|file| !file.ends_with("raft"))
                .chain(["wal".into(), "snap".into()])
            {
                assert_eq!(
                    node.data.join(&file).metadata().unwrap().uid(),
                    OWNER,
                    "{fault}: {file:?}"
                );
            }
            node.start();
            if has_finished {
                assert!(step > 1);
                break;
            }
        }
    }
}

#[test]
#[ignore = "slow"]
fn three_nodes_form_no_cluster_without_their_volumes() {
    let mut cluster = Cluster::of(Cluster::nodes(&guarded())).witness();
    let start_and_wait = |cluster: &mut Cluster| {
        cluster.nodes.iter_mut().for_each(Node::start);
        for node in &cluster.nodes {
            node.wait_for_log("walctl init");
            assert!(node.ask(RETRY).starts_with('-'));
        }
    };
    // The operator reads the message only after the first start.
    start_and_wait(&mut cluster);
    cluster[1].stop();
    let id = init(&cluster[1].data);
    cluster[1].start();
    let primary = cluster.wait_until_whole();
    assert_eq!(cluster[primary].info("deployment_id"), id);
    cluster[primary].ask(CHARGE);
    cluster.kill_together(0..3);
    assert_init_refuses(&cluster[WITNESS].data, "or a cluster");

    let volumes = cluster.nodes.each_ref().map(unmount);
    start_and_wait(&mut cluster);
    cluster.kill_together(0..3);
    for (node, volume) in cluster.nodes.iter().zip(&volumes) {
        mount(node, volume);
    }
    let cluster = cluster.start();
    assert!(cluster[cluster.primary()].ask(RETRY).contains("receipt"));
}

/// The founder starts first, in the middle or last, and restarts once. The option must not matter.
#[test]
#[ignore = "slow"]
fn an_initialized_or_restored_node_founds_the_cluster_from_any_position() {
    let (idle, busy) = (Node::primary(options()), Node::primary(options()));
    busy.ask(CHARGE);
    idle.stop();
    busy.stop();
    for (founder, order, source, options) in [
        (0, [1, 2, 0], None, guarded()),
        (1, [1, 2, 0], None, options()),
        (2, [0, 2, 1], None, guarded()),
        (1, [0, 2, 1], Some(&busy), guarded()),
        (2, [2, 1, 0], Some(&idle), guarded()),
    ] {
        let mut cluster = Cluster::of(Cluster::nodes(&options));
        let dir = cluster[founder].data.clone();
        let id = match source {
            Some(source) => {
                let report = walctl::run(
                    "restore",
                    &source.data,
                    &["--yes", "--into", dir.to_str().unwrap()],
                );
                report.last()["cluster"].as_str().unwrap().to_owned()
            }
            None => init(&dir),
        };
        cluster[founder].start();
        cluster[founder].kill();
        order.into_iter().for_each(|index| cluster[index].start());
        assert_eq!(cluster[cluster.wait_until_whole()].info("deployment_id"), id);
    }
}

#[test]
#[ignore = "slow"]
fn init_on_a_second_node_makes_no_second_cluster() {
    let mut cluster = Cluster::of(Cluster::nodes(&guarded())).witness();
    let [id, ..] = cluster.nodes.each_ref().map(|node| init(&node.data));
    assert!(assert_start_fails(&cluster[WITNESS], &cluster[WITNESS].options, 2).contains("walctl init"));
    cluster[WITNESS].wipe();
    cluster.nodes.iter_mut().for_each(Node::start);
    let refused = || cluster.nodes[..2].iter().find(|node| !node.is_running());
    wait_until("an initialized node exits", || refused().is_some());
    assert_exits(refused().unwrap(), "only one node may");
    for node in &cluster.nodes {
        node.server().sigkill();
    }
    cluster[1].wipe();
    let mut cluster = cluster.start();
    let primary = cluster.primary();
    assert_eq!(cluster[primary].info("deployment_id"), id);

    // A replaced node of the working cluster must not be initialized either, and needs no init.
    let replaced = 1 - primary;
    cluster[replaced].stop();
    cluster[replaced].wipe();
    init(&cluster[replaced].data);
    cluster[replaced].start();
    assert_exits(&cluster[replaced], "has formed without that data");
    cluster[replaced].wipe();
    cluster[replaced].start();
    cluster.wait_until_whole();
    assert_eq!(cluster[replaced].info("deployment_id"), id);
}

#[test]
fn each_shard_gets_its_own_init() {
    let shards = [1, 3].map(|count| {
        let shard = Shard::new(count, &guarded(), None);
        init(&shard.nodes()[count - 1].data);
        shard
    });
    let shards = Shards::of(shards);
    shards.create(&[0]);
    shards.add(1);
    shards.move_slots(0, 1, "0-99");
    shards.assert_one_owner();
}
