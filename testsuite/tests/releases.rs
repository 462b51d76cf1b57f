//! Goal: this build reads the data directories of every release, and refuses any other format.
//!
//! Method: `releases/VERSION.tar.gz` has what the release has written, and the replies that it gave for it: a server with its
//! backup and a bucket's copy of that, a synchronous pair, a cluster and a shard.
//! `IDEM_BLESS=1` adds the archive of a new version. **Never change an existing archive.**
//!
//! Between two releases, the format can still change. A test then writes a temporary archive with this build, and checks it too.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use idem_protocol::control::SLOT_BYTES;
use idem_protocol::wal::{FORMAT_VERSION, FORMAT_VERSION_MIN, SECOND_COPY_OFFSET};
use idem_testsuite::cluster::{Cluster, Lan};
use idem_testsuite::nodes::{Node, digest, options, stop_and_compare};
use idem_testsuite::pair::Pair;
use idem_testsuite::process::{IdemdOptions, program};
use idem_testsuite::shards::{Shard, Shards};
use idem_testsuite::testdir::TestDir;
use idem_testsuite::wait::wait_until;
use idem_testsuite::{files, require, walctl};

use crate::backup::s3::{S3, URL};

const RELEASES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/releases");
const CHANGELOG: &str = include_str!("../../CHANGELOG.md");
/// This archive has only a server and a shard. `0.5.0-complete.tar.gz` has everything.
const PARTIAL_ARCHIVE: &str = "0.5.0.tar.gz";

const PAIR: [&str; 2] = ["primary", "replica"];
const CLUSTER: [&str; 3] = ["cluster-0", "cluster-1", "cluster-2"];
const SHARD: [&str; 3] = ["node-0", "node-1", "node-2"];

const LATE: &str = "32503680000000";
/// Every kind of record. All deadlines move to the year 3000.
const WRITES: &str = "SET {k}string v; INCR {k}counter; HSET {k}hash a 1 b 2; SET {k}gone v; DEL {k}gone; \
    MULTI; SET {k}first 1; SET {k}second 2; EXEC; ONCE {k}once 600000; LIMIT {k}limit 1 600000; \
    HORIZON SET 0; IDEM {k}kept BEGIN f o 600000 HOLD 1 KEEP; IDEM {k}released BEGIN f o 600000 HOLD 1 KEEP; \
    IDEM {k}forgotten BEGIN f o 600000 HOLD 600000 KEEP AGE 600000; PEXPIREAT {k}forgotten LATE; \
    IDEM {k}pending BEGIN f o 600000; IDEM {k}dead BEGIN f o 600000 HOLD 1; IDEM {k}aborted BEGIN f o 600000; \
    IDEM {k}aborted ABORT f o; IDEM {k}done BEGIN f o 600000; IDEM {k}done COMPLETE f o receipt; \
    PEXPIREAT {k}once LATE; PEXPIREAT {k}limit LATE; PEXPIREAT {k}pending LATE; PEXPIREAT {k}dead LATE; PEXPIREAT {k}done LATE";
const READS: &str = "MGET {k}string {k}counter {k}gone {k}first {k}second {k}aborted; HGETALL {k}hash; ONCE {k}once 1; \
    IDEM {k}kept BEGIN f x 2 HOLD 1; IDEM {k}forgotten BEGIN f x 1; IDEM {k}released INSPECT; STRLEN {k}released; \
    STRLEN {k}limit; IDEM {k}pending BEGIN f x 1; IDEM {k}dead BEGIN f x 2 HOLD 1; IDEM {k}done BEGIN f x 1; PEXPIRETIME {k}done";

fn tar(flags: &str, archive: &Path, dir: &Path, members: &[&str]) {
    let mut command = Command::new("tar");
    command
        .args(flags.split(' '))
        .arg(archive)
        .arg("-C")
        .arg(dir)
        .args(members);
    let output = program::run(&mut command, b"");
    assert_eq!(output.code, Some(0), "{output:?}");
}

/// An archive is as old as its release.
fn old_data_options() -> IdemdOptions {
    options().option("max-downtime-seconds", "0")
}

/// The Raft file and a replica's control file have addresses, so the nodes get a network of their own.
fn new_nodes<const N: usize>(names: [&str; N], options: &IdemdOptions) -> ([Node; N], Lan) {
    let mut nodes = names.map(|name| {
        let mut node = Node::new(name, options.clone());
        node.address.set_port(6379);
        node.peer_port = 16379;
        node.options = node.options.clone().port(6379).peer_port(16379);
        node
    });
    let lan = Lan::connect(&mut nodes).unwrap();
    (nodes, lan)
}

fn new_pair() -> (Pair, Lan) {
    let ([primary, replica], lan) = new_nodes(PAIR, &old_data_options().option("sync-replicas", "1"));
    (Pair { primary, replica }, lan)
}

/// The fourth node is a second shard.
fn new_shards() -> (Shards, Lan) {
    let [first, second, third] = SHARD;
    let (nodes, lan) = new_nodes(
        [first, second, third, "source"],
        &old_data_options().option("shard", "yes"),
    );
    let [cluster @ .., source] = nodes;
    let all = vec![
        Shard::Three(Box::new(Cluster::of(cluster))),
        Shard::Single(Box::new(source)),
    ];
    let flags = String::new();
    (Shards { all, flags }, lan)
}

/// Writes keys with the tag `tag`, and returns the commands that read them.
fn write(node: &Node, tag: &str) -> String {
    let on_disk = node.number("results_on_disk");
    let replies = node.ask(&WRITES.replace("{k}", tag).replace("LATE", LATE));
    assert!(!replies.contains('-'), "{replies}");
    node.spill();
    assert!(node.number("results_on_disk") > on_disk);
    // The record of this write is younger than the hold's end, whatever the clock of a later test says.
    wait_until("the hold has ended", || {
        node.ask(&format!("IDEM {tag}dead BEGIN f x 2 HOLD 1"))
            .contains("abandoned")
    });
    let release = format!("IDEM {tag}released ABORT f o; PEXPIREAT {tag}released {LATE}");
    assert_eq!(node.ask(&release), ":1; :1");
    READS.replace("{k}", tag)
}

/// Writes keys before and after a snapshot of all `nodes`, and returns the commands that read them.
fn write_around_snapshot(primary: &Node, nodes: &[&Node]) -> [String; 2] {
    let in_snapshot = write(primary, "{snapshot}");
    nodes.iter().for_each(|node| node.save());
    [in_snapshot, write(primary, "{log}")]
}

fn save_replies(file: PathBuf, primary: &Node, reads: &[String]) {
    let lines = reads
        .iter()
        .map(|commands| format!("{commands}\n{}\n", primary.ask(commands)));
    fs::write(file, String::from_iter(lines)).unwrap();
}

fn save_directories<'a>(dir: &Path, names: &[&str], nodes: impl IntoIterator<Item = &'a Node>) {
    for (name, node) in names.iter().zip(nodes) {
        files::copy(&node.data, &dir.join(name));
    }
}

/// Brings `backup` up to date with `server`, and uploads it. Returns the lsn at which it ends.
fn back_up(server: &Node, backup: &Path, s3: &S3) -> u64 {
    let lsn = server.number("wal_lsn");
    let mut fetch = s3.walctl();
    fetch.args(["fetch", "--json", &server.address.to_string(), "--upload", URL]);
    let output = walctl::output(
        fetch
            .args(["--until-lsn", &lsn.to_string(), "--into"])
            .arg(backup),
    );
    assert_eq!(output.code, 0, "{output:?}");
    lsn
}

fn create_server_and_copies(dir: &Path) {
    let mut server = Node::new("server", options());
    server.start();
    let in_snapshot = write(&server, "{snapshot}");
    server.ask("SELECT 3; SET flushed v; FLUSHDB; SET other v; SAVE");
    let reads = [
        in_snapshot,
        write(&server, "{log}"),
        "SELECT 3; KEYS *".to_owned(),
    ];
    save_replies(dir.join("server.txt"), &server, &reads);
    let s3 = S3::start();
    back_up(&server, &dir.join("backup"), &s3);
    files::copy(&s3.path(""), &dir.join("bucket"));
    server.kill();
    save_directories(dir, &["server"], [&server]);
}

fn create_pair(dir: &Path) {
    let (mut pair, _lan) = new_pair();
    assert_eq!(walctl::run("init", &pair.primary.data, &[]).code, 0);
    pair.primary.start();
    pair.start_replica_empty();
    let nodes = [&pair.primary, &pair.replica];
    let reads = write_around_snapshot(&pair.primary, &nodes);
    save_replies(dir.join("pair.txt"), &pair.primary, &reads);
    stop_and_compare(&pair.primary, &pair.replica);
    save_directories(dir, &PAIR, nodes);
}

fn create_cluster(dir: &Path) {
    let (nodes, _lan) = new_nodes(CLUSTER, &options());
    let cluster = Cluster::of(nodes).start();
    let primary = &cluster[cluster.move_primary()];
    let reads = write_around_snapshot(primary, &cluster.nodes.each_ref());
    save_replies(dir.join("cluster.txt"), primary, &reads);
    cluster.stop_and_compare();
    save_directories(dir, &CLUSTER, &cluster.nodes);
}

fn create_shard(dir: &Path) {
    let (mut shards, _lan) = new_shards();
    shards.all.iter_mut().for_each(Shard::start);
    shards.create(&[1]);
    let imported = write(shards[1].primary(), "{imported}");
    shards.run("shards add @0 --to @1");
    shards.move_slots(1, 0, "0-16383");
    shards.run("shards remove @0, @1");
    shards[0].nodes().iter().for_each(Node::save);
    let reads = [imported, write(shards[0].primary(), "{log}")];
    save_replies(dir.join("shard.txt"), shards[0].primary(), &reads);
    shards[0].cluster().stop_and_compare();
    save_directories(dir, &SHARD, shards[0].nodes());
}

fn create_archive(archive: &Path) {
    let dir = TestDir::new("release", 0);
    for create in [
        create_server_and_copies,
        create_pair,
        create_cluster,
        create_shard,
    ] {
        create(dir.path());
    }
    tar(
        "--owner=0 --group=0 --numeric-owner -czf",
        archive,
        dir.path(),
        &["."],
    );
}

fn check_replies(file: PathBuf, primary: &Node) {
    let text = fs::read_to_string(&file).unwrap();
    for pair in Vec::from_iter(text.lines()).chunks(2) {
        assert_eq!(primary.ask(pair[0]), pair[1], "{}: {}", file.display(), pair[0]);
    }
    let replies = "IDEM {log}pending COMPLETE f o late; IDEM {log}new BEGIN f o 600000; SAVE";
    assert_eq!(primary.ask(replies), ":1; [acquired]; OK");
}

/// Changes the format number in the header at `start`, whose CRC follows after `length` bytes.
fn set_format(file: &Path, start: usize, length: usize, format: u32) {
    let mut header = fs::read(file).unwrap()[start..start + length].to_vec();
    header[8..12].copy_from_slice(&format.to_le_bytes());
    header.extend(crc32fast::hash(&header).to_le_bytes());
    files::overwrite(file, start as u64, &header);
}

#[track_caller]
fn assert_refused(node: &Node, format: u32) {
    let before = files::tree(&node.data);
    let reason = format!("has format {format}, this version reads");
    let refusal = node.refused_start_with(&options());
    assert!(refusal.stderr.contains(&reason), "{refusal:?}");
    assert_eq!(walctl::verify(&node.data).letter(), "H");
    let new = node.dir.path().join("new");
    let into = ["--into", new.to_str().unwrap()];
    for (name, flags) in [
        ("dump", &[][..]),
        ("pending", &[]),
        ("replay", &[]),
        ("restore", &into),
    ] {
        let output = walctl::run(name, &node.data, flags);
        assert!(
            output.code == 6 && output.stderr.contains(&reason),
            "{name}: {output:?}"
        );
    }
    assert!(files::tree(&node.data) == before && !new.exists());
}

#[test]
fn a_directory_in_an_older_or_newer_format_is_refused() {
    for format in [FORMAT_VERSION_MIN - 1, FORMAT_VERSION + 1] {
        let node = Node::primary(options());
        assert_eq!(node.ask("IDEM k BEGIN f o 600000"), "[acquired]");
        node.kill();
        for segment in files::segments(&node.data) {
            set_format(&segment, 0, 100, format);
            set_format(&segment, SECOND_COPY_OFFSET, 100, format);
        }
        let control = node.data.join("control");
        for start in [0, SLOT_BYTES] {
            let body_bytes = fs::read(&control).unwrap()[start + 12];
            set_format(&control, start, 16 + usize::from(body_bytes), format);
        }
        assert_refused(&node, format);
        fs::remove_file(control).unwrap();
        assert_refused(&node, format);
    }
}

#[track_caller]
fn assert_verifies(data: &Path) {
    let verdict = walctl::verify_deep(data);
    assert_eq!(verdict.code, 0, "{}: {verdict:?}", data.display());
}

/// Gives the nodes the archived directories with these `names`.
fn use_directories<'a>(dir: &Path, names: &[&str], nodes: impl IntoIterator<Item = &'a mut Node>) {
    for (name, node) in names.iter().zip(nodes) {
        node.data = dir.join(name);
        assert_verifies(&node.data);
    }
}

fn check_server(dir: &Path) -> Node {
    let mut server = Node::new("server", old_data_options());
    use_directories(dir, &["server"], [&mut server]);
    server.start();
    check_replies(dir.join("server.txt"), &server);
    server
}

/// The backup and the bucket restore as they are, and again after they have followed the upgraded `server`.
fn check_copies(dir: &Path, server: &Node) {
    let (backup, s3) = (dir.join("backup"), S3::start());
    files::copy(&dir.join("bucket"), &s3.path(""));
    let sources = [backup.as_os_str(), URL.as_ref()];
    let restore = |source| {
        let node = Node::new("restored", old_data_options());
        let mut restore = s3.walctl();
        restore
            .arg("restore")
            .arg(source)
            .args(["--json", "--verify", "--into"]);
        let output = walctl::output(restore.arg(&node.data));
        assert_eq!(output.code, 0, "{output:?}");
        (node, output)
    };
    assert_verifies(&backup);
    for source in sources {
        let (mut node, _) = restore(source);
        node.start();
        check_replies(dir.join("server.txt"), &node);
    }

    let first_segment = files::segments(&backup).remove(0);
    let lsn = back_up(server, &backup, &s3);
    assert!(first_segment.exists(), "the backup has begun again");
    assert_verifies(&backup);
    for source in sources {
        let (_, output) = restore(source);
        assert_eq!(output.last()["lsn"], lsn);
        assert_eq!(output.last()["digest"], digest(&server.data, lsn));
    }
}

fn check_pair(dir: &Path) {
    let (mut pair, _lan) = new_pair();
    use_directories(dir, &PAIR, [&mut pair.primary, &mut pair.replica]);
    pair.primary.start();
    pair.replica.start();
    pair.wait_until_whole();
    check_replies(dir.join("pair.txt"), &pair.primary);
    assert_eq!(pair.primary.number("sync_full"), 0);
    stop_and_compare(&pair.primary, &pair.replica);
}

fn check_cluster(dir: &Path) {
    let (mut nodes, _lan) = new_nodes(CLUSTER, &old_data_options());
    use_directories(dir, &CLUSTER, &mut nodes);
    let cluster = Cluster::of(nodes).start();
    check_replies(dir.join("cluster.txt"), &cluster[cluster.primary()]);
    cluster.stop_and_compare();
}

fn check_shard(dir: &Path) {
    let (mut shards, _lan) = new_shards();
    shards.all.truncate(1);
    use_directories(dir, &SHARD, shards[0].nodes_mut());
    shards[0].start();
    shards.assert_one_owner();
    check_replies(dir.join("shard.txt"), shards[0].primary());
    shards.stop_and_verify();
}

fn check_archive(archive: &Path) {
    eprintln!("checking {}", archive.display());
    let dir = TestDir::new("release", 0);
    tar("-xzf", archive, dir.path(), &[]);
    let server = check_server(dir.path());
    check_shard(dir.path());
    if !archive.ends_with(PARTIAL_ARCHIVE) {
        check_copies(dir.path(), &server);
        check_pair(dir.path());
        check_cluster(dir.path());
    }
}

#[test]
#[ignore = "needs root and rclone"]
fn this_build_reads_the_directories_of_every_release() {
    require::program("tar");
    for archive in fs::read_dir(RELEASES).unwrap() {
        check_archive(&archive.unwrap().path());
    }
}

#[test]
#[ignore = "needs root and rclone"]
fn this_version_has_an_archive_or_can_write_one() {
    require::program("tar");
    let own = Path::new(RELEASES).join(concat!(env!("CARGO_PKG_VERSION"), ".tar.gz"));
    let is_released = !CHANGELOG.lines().any(|line| line == "## Unreleased");
    if is_released && own.exists() {
        return;
    }
    let may_write = !is_released || std::env::var_os("IDEM_BLESS").is_some();
    assert!(may_write, "{} is missing; IDEM_BLESS=1 writes it", own.display());
    let dir = TestDir::new("unreleased", 0);
    let temporary = dir.path().join("unreleased.tar.gz");
    create_archive(&temporary);
    check_archive(&temporary);
    if is_released {
        // The other test may be listing the folder, and must not find half an archive.
        let partial = Path::new(RELEASES).with_extension("tmp");
        fs::copy(temporary, &partial).unwrap();
        fs::rename(partial, own).unwrap();
    }
}
