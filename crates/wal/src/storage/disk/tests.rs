use super::*;
use crate::error::WriteError;
use crate::storage::durable::{replace_file, write_all_at, zero_fill};
use crate::testing::{TestLog, read_all};

#[test]
fn basic_file_and_directory_operations() {
    let directory = tempfile::tempdir().unwrap();
    let storage = DiskStorage::open(directory.path()).unwrap();
    storage.create_dir(Dir::Wal).unwrap();
    storage.create_dir(Dir::Wal).unwrap();
    let file = storage.create(Dir::Wal, "b").unwrap();
    zero_fill(&file, 0, 600_000).unwrap();
    write_all_at(&file, 599_998, b"end").unwrap();
    file.sync_data().unwrap();
    assert_eq!(file.len().unwrap(), 600_001);
    storage.rename(Dir::Wal, "b", "a").unwrap();
    storage.sync_dir(Dir::Wal).unwrap();
    let bytes = read_all(&storage.open(Dir::Wal, "a").unwrap()).unwrap();
    assert!(bytes.ends_with(b"\0end") && bytes[..599_998].iter().all(|byte| *byte == 0));
    storage.open_write(Dir::Wal, "a").unwrap().set_len(3).unwrap();
    assert_eq!(storage.open(Dir::Wal, "a").unwrap().len().unwrap(), 3);
    assert!(
        storage.open(Dir::Wal, "a").unwrap().write_at(0, b"x").is_err(),
        "opened for reading"
    );
    replace_file(&storage, Dir::Root, "control", "control.tmp", b"new").unwrap();
    assert_eq!(storage.list(Dir::Root).unwrap(), ["control", "wal"]);
    storage.remove(Dir::Wal, "a").unwrap();
    assert_eq!(storage.list(Dir::Wal).unwrap(), Vec::<String>::new());
    assert_eq!(
        storage.list(Dir::Snap).unwrap(),
        Vec::<String>::new(),
        "a missing directory is empty"
    );
}

#[test]
fn a_failed_sync_blocks_changes_through_all_handles() {
    let directory = tempfile::tempdir().unwrap();
    let storage = DiskStorage::open(directory.path()).unwrap();
    let other = storage.clone();
    let file = other.create(Dir::Root, "a").unwrap();
    file.write_at(0, b"x").unwrap();
    assert!(
        storage.sync_dir(Dir::Diverged).is_err(),
        "there is no such directory"
    );
    assert!(file.write_at(1, b"y").is_err());
    assert!(file.sync_data().is_err() && file.set_len(0).is_err());
    assert!(other.create(Dir::Root, "b").is_err());
    assert!(other.rename(Dir::Root, "a", "b").is_err());
    assert!(other.remove(Dir::Root, "a").is_err());
    assert!(other.sync_dir(Dir::Root).is_err());
    assert_eq!(read_all(&other.open(Dir::Root, "a").unwrap()).unwrap(), b"x");
}

#[test]
fn the_log_does_not_retry_a_write_after_another_thread_has_failed_to_sync() {
    type Write = fn(&mut TestLog<DiskStorage>) -> Result<(), WriteError>;
    let writes: [Write; 3] = [
        |log| log.write(10).map(drop),
        |log| log.writer.write_proof(),
        |log| log.writer.shut_down(),
    ];
    for write in writes {
        let directory = tempfile::tempdir().unwrap();
        let storage = DiskStorage::open(directory.path()).unwrap();
        let mut log = TestLog::create(&storage);
        log.write(10).unwrap();
        log.writer.sync().unwrap();
        storage
            .sync_dir(Dir::Diverged)
            .expect_err("there is no such directory");
        let result = write(&mut log);
        assert!(matches!(result, Err(WriteError::Fatal(_))), "{result:?}");
    }
}

#[test]
fn a_removed_or_replaced_file_is_detected() {
    let directory = tempfile::tempdir().unwrap();
    let storage = DiskStorage::open(directory.path()).unwrap();
    storage.create_dir(Dir::Wal).unwrap();
    let file = storage.create(Dir::Wal, "a").unwrap();
    let (wal, aside) = (directory.path().join("wal"), directory.path().join("aside"));
    let is_linked = || storage.is_still_linked(Dir::Wal, "a", &file, 3).unwrap();
    assert!(!is_linked(), "it is too short");
    file.write_at(0, b"abc").unwrap();
    assert!(is_linked());
    // Move the directory, replace it with a copy, then move it back.
    std::fs::rename(&wal, &aside).unwrap();
    assert!(!is_linked());
    std::fs::create_dir(&wal).unwrap();
    std::fs::copy(aside.join("a"), wal.join("a")).unwrap();
    assert!(!is_linked());
    std::fs::remove_dir_all(&wal).unwrap();
    std::fs::rename(&aside, &wal).unwrap();
    assert!(is_linked());
    std::fs::remove_file(wal.join("a")).unwrap();
    assert!(!is_linked());
}

#[test]
fn a_file_is_rejected_where_a_directory_is_expected() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("file");
    std::fs::write(&file, b"").unwrap();
    assert!(DiskStorage::open(&file).is_err());
    assert!(DiskStorage::create(&file).is_err());
    assert!(DiskStorage::create(&file.join("below")).is_err());
    assert!(DiskStorage::open(&directory.path().join("missing")).is_err());
    let storage = DiskStorage::open(directory.path()).unwrap();
    std::fs::write(directory.path().join("wal"), b"").unwrap();
    assert!(storage.create_dir(Dir::Wal).is_err());
    assert!(
        storage.list(Dir::Wal).is_err(),
        "a file must not be listed as an empty directory"
    );
}

#[test]
fn special_files_are_rejected_without_blocking() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path();
    let storage = DiskStorage::open(path).unwrap();
    let fifo = rustix::fs::FileType::Fifo;
    rustix::fs::mknodat(
        rustix::fs::CWD,
        path.join("fifo"),
        fifo,
        Mode::RUSR | Mode::WUSR,
        0,
    )
    .unwrap();
    fs::create_dir(path.join("directory")).unwrap();
    let _socket = std::os::unix::net::UnixListener::bind(path.join("socket")).unwrap();
    std::os::unix::fs::symlink("/dev/null", path.join("device")).unwrap();
    std::os::unix::fs::symlink("fifo", path.join("link")).unwrap();
    for (name, expected) in [
        ("fifo", "a FIFO"),
        ("directory", "a directory"),
        ("socket", "a socket"),
        ("device", "a device"),
        ("link", "a FIFO"),
    ] {
        let opened = [
            Storage::open(&storage, Dir::Root, name),
            storage.open_write(Dir::Root, name),
        ];
        for opened in opened {
            let error = opened.unwrap_err().to_string();
            assert!(error.contains(expected), "{name}: {error}");
        }
        let as_directory = DiskStorage::open(&path.join(name));
        assert_eq!(as_directory.is_ok(), name == "directory", "{name}");
    }
    // A symlink to a regular file is accepted.
    fs::write(path.join("file"), b"abc").unwrap();
    std::os::unix::fs::symlink("file", path.join("to-file")).unwrap();
    let file = Storage::open(&storage, Dir::Root, "to-file").unwrap();
    assert_eq!(read_all(&file).unwrap(), b"abc");
    let missing = Storage::open(&storage, Dir::Root, "none").unwrap_err();
    assert_eq!(missing.kind(), io::ErrorKind::NotFound);
}

#[test]
fn create_never_writes_through_an_existing_entry() {
    let directory = tempfile::Builder::new().prefix("w").tempdir().unwrap();
    let path = directory.path();
    let storage = DiskStorage::open(path).unwrap();
    let victim = path.join("victim");
    fs::write(&victim, b"unrelated").unwrap();
    type Put = fn(&Path, &Path);
    let kinds: [(&str, Put); 8] = [
        ("nothing", |_, _| {}),
        ("a file", |name, _| fs::write(name, b"old").unwrap()),
        ("a link to a file", |name, victim| {
            std::os::unix::fs::symlink(victim, name).unwrap()
        }),
        ("a dangling symlink", |name, _| {
            std::os::unix::fs::symlink("missing", name).unwrap()
        }),
        ("a hard link", |name, victim| fs::hard_link(victim, name).unwrap()),
        ("a FIFO", |name, _| {
            let mode = Mode::RUSR | Mode::WUSR;
            rustix::fs::mknodat(rustix::fs::CWD, name, rustix::fs::FileType::Fifo, mode, 0).unwrap()
        }),
        ("a socket", |name, _| {
            drop(std::os::unix::net::UnixListener::bind(name).unwrap())
        }),
        ("an empty directory", |name, _| fs::create_dir(name).unwrap()),
    ];
    for (kind, put) in kinds {
        put(&path.join("a"), &victim);
        let is_unshared = storage.is_unshared(Dir::Root, "a").ok();
        let expected = (kind != "nothing").then_some(kind == "a file");
        assert_eq!(is_unshared, expected, "{kind}");
        let file = storage.create(Dir::Root, "a").unwrap();
        file.write_at(0, b"new").unwrap();
        assert_eq!(fs::read(path.join("a")).unwrap(), b"new", "{kind}");
        assert!(storage.is_unshared(Dir::Root, "a").unwrap(), "{kind}");
        assert_eq!(fs::read(&victim).unwrap(), b"unrelated", "{kind}");
        assert!(!path.join("missing").exists(), "{kind}");
        storage.remove(Dir::Root, "a").unwrap();
        put(&path.join("a"), &victim);
        let removed = storage.remove(Dir::Root, "a").map_err(|error| error.kind());
        let expected = (kind != "nothing").then_some(()).ok_or(io::ErrorKind::NotFound);
        assert_eq!(removed, expected, "{kind}");
        assert_eq!(storage.list(Dir::Root).unwrap(), ["victim"], "{kind}");
    }
    // A non-empty directory is never removed.
    fs::create_dir_all(path.join("a/b")).unwrap();
    let message = "it is a directory that is not empty";
    for failed in [
        storage.create(Dir::Root, "a").map(drop),
        storage.remove(Dir::Root, "a"),
    ] {
        assert_eq!(failed.unwrap_err().to_string(), message);
    }
    assert!(path.join("a/b").exists());
}
