//! Goal: this build reads the data directories of every release, and refuses any other format.
//!
//! Method: `releases/VERSION.tar.gz` has directories that the release has written, and the replies that it gave for them.
//! `IDEM_BLESS=1` adds the archive of a new version. **Never change an existing archive.**
//!
//! Between two releases, the format can still change. The test then writes a temporary archive with this build, and checks it too.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use idem_protocol::control::SLOT_BYTES;
use idem_protocol::wal::{FORMAT_VERSION, FORMAT_VERSION_MIN, SECOND_COPY_OFFSET};
use idem_testsuite::cluster::{Cluster, Lan};
use idem_testsuite::nodes::{Node, options};
use idem_testsuite::process::program;
use idem_testsuite::shards::{Shard, Shards};
use idem_testsuite::testdir::TestDir;
use idem_testsuite::wait::wait_until;
use idem_testsuite::{files, require, walctl};

const RELEASES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/releases");
const CHANGELOG: &str = include_str!("../../CHANGELOG.md");
/// A server without a cluster, and the three nodes of a shard.
const NODES: [&str; 4] = ["server", "node-0", "node-1", "node-2"];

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

/// The Raft file has the voters' addresses, so the nodes get a network of their own. The fourth node is a second shard.
fn new_shards() -> Result<(Shards, Lan), String> {
    let mut nodes = ["node-0", "node-1", "node-2", "source"].map(|name| {
        let mut node = Node::new(name, options());
        node.address.set_port(6379);
        (node.peer_port, node.options) = (
            16379,
            node.options
                .clone()
                .port(6379)
                .peer_port(16379)
                .option("shard", "yes"),
        );
        node
    });
    let lan = Lan::connect(&mut nodes)?;
    let [cluster @ .., source] = nodes;
    let all = vec![
        Shard::Three(Box::new(Cluster::of(cluster))),
        Shard::Single(Box::new(source)),
    ];
    Ok((
        Shards {
            all,
            flags: String::new(),
        },
        lan,
    ))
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

fn create_archive(archive: &Path) {
    let dir = TestDir::new("release", 0);
    let save = |name: &str, primary: &Node, reads: &[String]| {
        let lines = reads
            .iter()
            .map(|commands| format!("{commands}\n{}\n", primary.ask(commands)));
        fs::write(dir.path().join(format!("{name}.txt")), String::from_iter(lines)).unwrap();
    };
    let mut server = Node::new("server", options());
    server.start();
    let in_snapshot = write(&server, "{snapshot}");
    server.ask("SELECT 3; SET flushed v; FLUSHDB; SET other v; SAVE");
    let reads = [
        in_snapshot,
        write(&server, "{log}"),
        "SELECT 3; KEYS *".to_owned(),
    ];
    save("server", &server, &reads);
    server.kill();

    let (mut shards, _lan) = new_shards().unwrap();
    shards.all.iter_mut().for_each(Shard::start);
    shards.create(&[1]);
    let imported = write(shards[1].primary(), "{imported}");
    shards.run("shards add @0 --to @1");
    shards.move_slots(1, 0, "0-16383");
    shards.run("shards remove @0, @1");
    shards[0]
        .nodes()
        .iter()
        .for_each(|node| assert_eq!(node.ask("SAVE"), "OK"));
    save(
        "shard",
        shards[0].primary(),
        &[imported, write(shards[0].primary(), "{log}")],
    );
    shards[0].cluster().stop_and_compare();

    for (name, node) in NODES
        .into_iter()
        .zip([&server].into_iter().chain(shards[0].nodes()))
    {
        files::copy(&node.data, &dir.path().join(name));
    }
    let members = [&NODES[..], &["server.txt", "shard.txt"]].concat();
    tar(
        "--owner=0 --group=0 --numeric-owner -czf",
        archive,
        dir.path(),
        &members,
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

fn check_archive(archive: &Path) {
    let dir = TestDir::new("release", 0);
    tar("-xzf", archive, dir.path(), &[]);
    for name in NODES {
        let verdict = walctl::run("verify", dir.path().join(name), &["--deep"]);
        assert_eq!(verdict.code, 0, "{} {name}: {verdict:?}", archive.display());
    }
    // The archive is as old as its release.
    let mut server = Node::new("server", options().option("max-downtime-seconds", "0"));
    server.data = dir.path().join("server");
    server.start();
    check_replies(dir.path().join("server.txt"), &server);

    let (mut shards, _lan) = new_shards().unwrap();
    shards.all.truncate(1);
    for (node, name) in shards[0].nodes_mut().iter_mut().zip(&NODES[1..]) {
        node.data = dir.path().join(name);
    }
    shards[0].start();
    shards.assert_one_owner();
    check_replies(dir.path().join("shard.txt"), shards[0].primary());
    shards.stop_and_verify();
}

#[test]
#[ignore = "needs root"]
fn this_build_reads_the_directories_of_every_release() {
    require::program("tar");
    let own = Path::new(RELEASES).join(concat!(env!("CARGO_PKG_VERSION"), ".tar.gz"));
    if CHANGELOG.lines().any(|line| line == "## Unreleased") {
        let dir = TestDir::new("unreleased", 0);
        let temporary = dir.path().join("unreleased.tar.gz");
        create_archive(&temporary);
        check_archive(&temporary);
    } else if !own.exists() {
        let may_write = std::env::var_os("IDEM_BLESS").is_some();
        assert!(may_write, "{} is missing; IDEM_BLESS=1 writes it", own.display());
        create_archive(&own);
    }
    for archive in fs::read_dir(RELEASES).unwrap() {
        check_archive(&archive.unwrap().path());
    }
}
