//! Copies and repairs of result files, between real directories and over real sockets.

#![allow(clippy::unwrap_used, reason = "test helpers may panic")]

use std::collections::BTreeSet;
use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Instant;

use idem_protocol::repl::{Hello, LinkKind};
use idem_protocol::results::{Checksum, FileId, ListedFile};
use idem_protocol::snapshot::{SnapshotItem, SnapshotTrailer};
use idem_protocol::wal::{Record, segment_name, snapshot_name};
use idem_protocol::{Deadline, Epoch, Lsn, NodeId, UnixMs};
use idem_replica::first_copy::{self, CopyParams, LocalLog};
use idem_replica::follower::Follower;
use idem_replica::receiver::Receiver;
use idem_replica::sender::{self, Source, SourceRole};
use idem_replica::{Address, LinkError, LinkHandle, history, install, repair};
use idem_transport::Dialer;
use idem_wal::recovery::{self, NullSink, OpenParams, VerifyOptions};
use idem_wal::results::{self, marks};
use idem_wal::retention::Pins;
use idem_wal::snapshot::SnapshotWriter;
use idem_wal::storage::{Dir, DiskStorage, Storage};
use tempfile::{TempDir, tempdir};

const SEGMENT_BYTES: u64 = 8192;

fn open_params(segment_bytes: u64) -> OpenParams {
    OpenParams {
        now: UnixMs::new(1000),
        segment_bytes,
        entropy: Box::new(|| [7; 16]),
    }
}

fn storage(dir: &TempDir) -> DiskStorage {
    DiskStorage::open(dir.path()).unwrap()
}

fn path(dir: impl AsRef<Path>, file: &ListedFile) -> PathBuf {
    dir.as_ref().join(Dir::Results.join(&file.id.name()))
}

fn damage(dir: &TempDir, file: &ListedFile) {
    fs::write(path(dir, file), vec![0xee; usize::try_from(file.bytes).unwrap()]).unwrap();
}

fn is_intact(dir: &TempDir, file: &ListedFile) -> bool {
    idem_wal::scrub::check_result_file(&storage(dir), file).is_ok() && !marks::is_set(&storage(dir), file.id)
}

fn no_log() -> Hello {
    history::hello(NodeId::default(), LinkKind::Observer, String::new(), None)
}

struct Primary {
    dir: TempDir,
    log: LocalLog,
    files: Vec<ListedFile>,
    snapshot: Option<Lsn>,
    repairable: BTreeSet<FileId>,
    reported: Arc<Mutex<Vec<FileId>>>,
    live_replicas: Vec<NodeId>,
    pins: Pins,
}

impl Primary {
    fn new(files: u64) -> Primary {
        let dir = tempdir().unwrap();
        let report = recovery::verify_log(&storage(&dir), &VerifyOptions::default(), &mut NullSink);
        let opened = recovery::open(&storage(&dir), report, open_params(SEGMENT_BYTES)).unwrap();
        storage(&dir).create_dir(Dir::Results).unwrap();
        let mut primary = Primary {
            log: LocalLog::new(opened, storage(&dir)),
            dir,
            files: Vec::new(),
            snapshot: None,
            repairable: BTreeSet::new(),
            reported: Arc::default(),
            live_replicas: Vec::new(),
            pins: Pins::default(),
        };
        primary.seal(files);
        primary
    }

    fn append(&mut self, time: u64, record: Record<'_>) {
        let mut bytes = Vec::new();
        record.encode(self.log.end(), UnixMs::new(time), 0, &mut bytes);
        self.log.append(&bytes, Lsn::MAX).unwrap();
    }

    /// Adds files and a snapshot. File n expires at 2000 + n, and file 0 has several chunks.
    fn seal(&mut self, files: u64) {
        for nonce in 0..files {
            let (bytes, mut checksum) = (
                nonce.to_le_bytes().repeat(if nonce == 0 { 40_000 } else { 9 }),
                Checksum::new(),
            );
            checksum.update(&bytes);
            let file = ListedFile {
                id: FileId {
                    class: 10,
                    seal: self.log.end(),
                    nonce,
                },
                bytes: bytes.len() as u64,
                checksum: checksum.digest(),
                last_deadline: Deadline::at(2000 + nonce),
                ..ListedFile::default()
            };
            fs::write(path(&self.dir, &file), bytes).unwrap();
            self.files.push(file);
        }
        self.append(1000, Record::Seal { nonce: 0 });
        let (hello, start, log_time, mut items) = (
            self.log.observer_hello(),
            self.log.end(),
            self.log.time(),
            Vec::new(),
        );
        let mut writer = SnapshotWriter::begin(storage(&self.dir), hello.cluster, start).unwrap();
        self.files
            .iter()
            .for_each(|file| SnapshotItem::File(*file).encode(start, log_time, 0, &mut items));
        writer.items(&items).unwrap();
        let trailer = SnapshotTrailer {
            end_lsn: start,
            epoch: history::newest_epoch(&hello),
            end_crc: hello.durable_crc,
            log_time,
            history: Vec::new(),
            databases: Vec::new(),
        };
        let finished = writer.finish(&trailer).unwrap();
        storage(&self.dir)
            .rename(Dir::Snap, &finished.temporary, &snapshot_name(start))
            .unwrap();
        self.snapshot = Some(start);
    }

    /// Serves one link, as the client port does.
    fn listen(&self) -> (Address, Dialer) {
        let (listener, reported) = (
            TcpListener::bind("127.0.0.1:0").unwrap(),
            Arc::clone(&self.reported),
        );
        let address = listener.local_addr().unwrap().to_string().parse().unwrap();
        let source = Source {
            live_replicas: self.live_replicas.clone(),
            storage: storage(&self.dir),
            hello: self.log.observer_hello(),
            snapshot: self.snapshot,
            pins: self.pins.clone(),
            repairable: self.repairable.clone(),
            on_damage: Box::new(move |id| reported.lock().unwrap().push(id)),
            role: SourceRole::Primary,
            clock: Box::new(UnixMs::default),
        };
        std::thread::spawn(move || {
            let ((mut socket, _), handle) = (listener.accept().unwrap(), LinkHandle::new().unwrap());
            assert_eq!(BufReader::new(&socket).lines().nth(4).unwrap().unwrap(), "1");
            socket.write_all(b"+OK\r\n").unwrap();
            handle.advance(source.hello.durable);
            sender::serve(socket.into(), Vec::new(), &source, handle, &|_| {}, &Some)
        });
        (address, Dialer::default())
    }

    fn copy_as(&self, dir: &TempDir, local: Hello, segment_bytes: u64) -> Result<(), LinkError> {
        let (primary, dialer) = self.listen();
        let mut receiver = Receiver::connect(&primary, &dialer, Follower::new(local), LinkHandle::new()?)?;
        receiver.next_step()?;
        let params = CopyParams {
            primary,
            dialer,
            until: Lsn::MAX,
            cluster_node: None,
            open: open_params(segment_bytes),
            wall_time: UnixMs::default,
            warn: |_| {},
        };
        first_copy::receive(&mut receiver, dir.path(), params)?.commit(Epoch::default(), Lsn::new(1))?;
        Ok(install::finish(dir.path()).map(drop)?)
    }

    fn copy(&self, dir: &TempDir) -> Result<(), LinkError> {
        self.copy_as(dir, no_log(), SEGMENT_BYTES)
    }
}

#[test]
fn a_copy_asks_only_for_missing_short_and_marked_files() {
    let count = if std::env::var("IDEM_LONG").is_ok_and(|long| long == "1") {
        20_000
    } else {
        70
    };
    let (primary, dir) = (Primary::new(count), tempdir().unwrap());
    let files = &primary.files;
    primary.copy(&dir).unwrap();
    fs::remove_file(path(&dir, &files[0])).unwrap();
    fs::write(path(&dir, &files[1]), "short").unwrap();
    damage(&dir, &files[2]);
    marks::set(&storage(&dir), files[2].id).unwrap();
    storage(&dir).create_dir(Dir::Index).unwrap();
    files[3..]
        .iter()
        .for_each(|file| fs::remove_file(path(&primary.dir, file)).unwrap());
    primary.copy(&dir).unwrap();
    assert!(files.iter().all(|file| is_intact(&dir, file)) && dir.path().join("index").is_dir());

    // A node that has lost its identity finds its files in `diverged/`.
    install::commit_empty(
        dir.path(),
        Some((1, Lsn::new(9))),
        Epoch::default(),
        open_params(SEGMENT_BYTES),
    )
    .unwrap();
    install::finish(dir.path()).unwrap();
    primary.copy(&dir).unwrap();
    let expire = |removes_all| install::expire_diverged(dir.path(), UnixMs::new(2004), removes_all);
    assert_eq!([false, true].map(expire), [Some(Deadline::at(2005)), None]);
    assert!(files.iter().all(|file| is_intact(&dir, file)));
}

#[test]
fn a_copy_fails_until_each_missing_file_is_dead_and_keeps_what_it_has_received() {
    let (mut primary, dir) = (Primary::new(1), tempdir().unwrap());
    primary.copy(&dir).unwrap();
    primary.seal(3);
    primary.repairable = primary.files.iter().map(|file| file.id).collect();
    let [own, expiring, dropped, received] = primary.files[..].try_into().unwrap();
    for file in [expiring, dropped] {
        fs::remove_file(path(&primary.dir, &file)).unwrap();
    }
    for (file, death) in [
        (expiring, Record::Clock),
        (dropped, Record::DropFile { file: dropped.id }),
    ] {
        assert!(matches!(primary.copy(&dir), Err(LinkError::MissingResults(id)) if id == file.id));
        assert!(primary.reported.lock().unwrap().contains(&file.id));
        assert_eq!(path(&dir, &own).metadata().unwrap().nlink(), 1);
        damage(&primary.dir, &received);
        primary.append(2000, death);
    }
    primary.copy(&dir).unwrap();
    assert!(is_intact(&dir, &received));
}

#[test]
fn a_damaged_file_is_copied_and_marked_only_after_the_primary_has_tried_a_repair() {
    let (mut primary, dir) = (Primary::new(2), tempdir().unwrap());
    let file = primary.files[0];
    damage(&primary.dir, &file);
    primary.repairable = primary.files.iter().map(|file| file.id).collect();
    primary.copy(&dir).unwrap_err();
    primary.repairable.remove(&file.id);
    // The second copy finds the marked file of the first.
    for _ in 0..2 {
        primary.copy(&dir).unwrap();
        assert!(
            marks::list(&storage(&dir)).unwrap() == [file.id]
                && results::are_present(&storage(&dir), &primary.files)
        );
    }
    assert_eq!(*primary.reported.lock().unwrap(), [file.id; 3]);
}

#[test]
fn only_a_replica_that_is_behind_and_short_of_space_removes_its_unlisted_files() {
    let (mut primary, dir) = (Primary::new(2), tempdir().unwrap());
    primary.copy(&dir).unwrap();
    let (behind, dead) = (primary.log.observer_hello(), primary.files.remove(0));
    (0..100).for_each(|_| primary.append(1000, Record::Clock));
    primary.seal(1);
    storage(&primary.dir)
        .remove(Dir::Wal, &segment_name(Lsn::ZERO))
        .unwrap();
    fs::remove_file(path(&primary.dir, &primary.files[1])).unwrap();
    let mut diverged = behind.clone();
    diverged.history[0].epoch.nonce += 1;
    // No disk has room for the large segment.
    for (local, segment_bytes, stays) in [
        (behind.clone(), SEGMENT_BYTES, true),
        (diverged, 1 << 60, true),
        (behind, 1 << 60, false),
    ] {
        primary.copy_as(&dir, local, segment_bytes).unwrap_err();
        assert_eq!(
            [dead, primary.files[0]].map(|file| is_intact(&dir, &file)),
            [stays, true]
        );
    }
}

#[test]
fn a_repair_accepts_only_the_listed_checksum() {
    let [node, damaged, lacking, intact] = [1, 1, 0, 1].map(Primary::new);
    let (file, own) = (node.files[0], storage(&node.dir));
    damage(&damaged.dir, &file);
    fs::write(path(&node.dir, &file), "own").unwrap();
    let fetch = |peers: &[&Primary]| {
        marks::set(&own, file.id).unwrap();
        repair::fetch(
            &own,
            &file,
            &Vec::from_iter(peers.iter().map(|peer| peer.listen())),
            &no_log(),
            &mut results::BadCopies::default(),
        )
    };
    let backup = tempdir().unwrap();
    let link = backup.path().join("link");
    fs::hard_link(path(&node.dir, &file), &link).unwrap();
    fetch(&[&lacking, &damaged]).unwrap_err();
    assert_eq!(
        (
            results::file_bytes(&own, file.id).unwrap(),
            own.list(Dir::Results).unwrap().len()
        ),
        (3, 2)
    );
    for peers in [&[&damaged, &lacking, &intact][..], &[]] {
        fetch(peers).unwrap();
        assert!(is_intact(&node.dir, &file));
    }
    assert_eq!(fs::read(link).unwrap(), b"own");
}

#[test]
fn a_primary_refuses_a_replica_that_cannot_read_its_format() {
    let (primary, dir) = (Primary::new(0), tempdir().unwrap());
    let older = Hello {
        format: no_log().format - 1,
        ..no_log()
    };
    let error = primary.copy_as(&dir, older, SEGMENT_BYTES).unwrap_err();
    assert!(error.to_string().contains("upgrade the replica"), "{error}");
}

#[test]
fn a_server_with_the_id_of_a_replica_is_refused_for_that_and_releases_no_pin() {
    let (mut primary, dir) = (Primary::new(0), tempdir().unwrap());
    let own = primary.log.observer_hello();
    let other = Hello {
        kind: LinkKind::Replica,
        node: NodeId([9; 16]),
        address: ":7380".to_owned(),
        durable_crc: !own.durable_crc,
        ..own
    };
    let pin = primary.pins.pin(Lsn::ZERO, u64::MAX);
    pin.park("127.0.0.1 :7380".to_owned(), Instant::now());
    primary.live_replicas.push(other.node);
    let error = primary.copy_as(&dir, other, SEGMENT_BYTES).unwrap_err();
    assert!(matches!(error, LinkError::SameId { .. }), "{error}");
    assert!(primary.pins.resume("127.0.0.1 :7380").is_some());
}
