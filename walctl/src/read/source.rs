//! The read-only storage through which every command reads its source.
//!
//! A [`Source`] takes no lock, so a server or a fetch can change the directory during a command. A running write looks like
//! a torn tail, and a removed file like a hole. Reporting those as damage would send the operator to repair a healthy node.
//! Excusing every missing file would hide real damage, and a restore would silently lose operations.
//!
//! A missing file is therefore excused only if the directory is *live*, and the removal is one that a server makes:
//!
//! * The server removes its oldest segments first, so a gap after an older segment is damage ([`Source::has_removed_log`]).
//! * It removes dead result files, so a file that the newest snapshot still lists is lost ([`Source::has_removed_file`]).
//! * It removes old snapshots ([`Source::has_removed_snapshot`]).
//!
//! A command that needs an excused file fails with [`Error::Overtaken`], and most commands then begin again. A merge runs
//! too long for that, so it [pins](Source::pin) the files instead. The renewal of a backup removes a whole directory, and
//! begins with its control file, which [`Source::check_not_removed`] notices.

use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use idem_cli::text::now_ms;
use idem_protocol::control::{Control, PendingChange, Rewind};
use idem_protocol::results::{Checksum, ListedFile};
use idem_protocol::wal::{HeaderError, SegmentHeader, segment_name, snapshot_name};
use idem_protocol::{ClusterId, Lsn, NodeId, UnixMs, clock};
use idem_replica::BACKUP_MARKER;
use idem_wal::control::{CONTROL_NAME, read_copies};
use idem_wal::lock::is_locked;
use idem_wal::reader::HeaderPage;
use idem_wal::recovery::unfinished;
use idem_wal::results;
use idem_wal::storage::durable::{list_lsns, read_exact_or_end};
use idem_wal::storage::{Dir, DiskFile, DiskStorage, Storage, StorageFile};

use crate::read::pinned::Pinned;
use crate::terminal::exit::{Context, Error, Exit, Result};
use crate::terminal::output::note;
use crate::terminal::progress;

const COPY_BYTES: usize = 1 << 20;

/// Only the control file names the newest segment, and has the clock offset.
pub(crate) const UNKNOWN_END: &str = "without a valid control file, walctl cannot detect missing segments at the end of the log, and assumes that the clock had no offset";

/// A data directory, a backup, or a single segment file. Every write operation fails.
#[derive(Clone, Debug)]
pub(crate) struct Source {
    path: PathBuf,
    disk: DiskStorage,
    /// The name and first lsn of a single file. It is presented as the only segment of a directory.
    single_file: Option<(String, Lsn)>,
    /// The files that replace those of the directory, after [`Source::pin`].
    pinned: Option<Arc<Pinned>>,
    was_live: bool,
    /// This process holds the lock, so the lock is no sign of a server.
    is_locked_here: bool,
    had_control: bool,
}

/// A file that is open for reading. Reads advance the progress bar.
#[derive(Debug)]
pub(crate) struct SourceFile(Arc<DiskFile>);

impl SourceFile {
    /// Opens a regular file anywhere on disk.
    pub(crate) fn at(path: &Path) -> Result<SourceFile> {
        let (disk, name) = open_parent(path)?;
        disk.open(Dir::Root, &name)
            .map(|file| SourceFile(Arc::new(file)))
            .context(path.display())
    }
}

fn open_parent(path: &Path) -> Result<(DiskStorage, String)> {
    let absolute = std::path::absolute(path).context(path.display())?;
    let disk = DiskStorage::open(absolute.parent().unwrap_or(&absolute)).context(path.display())?;
    Ok((
        disk,
        absolute
            .file_name()
            .unwrap_or_default()
            .to_string_lossy()
            .into_owned(),
    ))
}

/// Whether an argument is meant as a URL, and not as a path.
pub(crate) fn is_url(argument: &Path) -> bool {
    argument.to_string_lossy().contains("://")
}

impl Source {
    /// Opens a directory, or a file with a segment header such as `wal/cut-*.bin`.
    pub(crate) fn at(path: &Path) -> Result<Source> {
        if !path.is_file() {
            return Source::directory(path);
        }
        let page = HeaderPage::read(&SourceFile::at(path)?).context(path.display())?;
        let header = page
            .header()
            .context(format_args!("{} is not a segment", path.display()))?;
        let (disk, name) = open_parent(path)?;
        Ok(Source::new(path, disk, Some((name, header.first_lsn))))
    }

    /// Opens a directory, unless its format is too old or too new. Such a directory could pass for an empty one.
    /// So could the work of an unfinished restore or repair.
    pub(crate) fn directory(path: &Path) -> Result<Source> {
        let source = Source::of_any_version(path)?;
        if let Some(reason) = unfinished::refusal(&source) {
            return Err(Error::Failed(Exit::Hole, reason));
        }
        if let Some(error @ HeaderError::OtherFormat(_)) = source.header_error() {
            let message = format!(
                "{} has {error}; use the walctl of the version that wrote it",
                path.display()
            );
            return Err(Error::Failed(Exit::Foreign, message));
        }
        Ok(source)
    }

    /// Like [`Source::directory`], for a caller that holds the directory's lock.
    pub(crate) fn locked(path: &Path) -> Result<Source> {
        Ok(Source {
            was_live: false,
            is_locked_here: true,
            ..Source::directory(path)?
        })
    }

    /// Why the control file is unusable or, without an intact one, the header of the newest segment.
    fn header_error(&self) -> Option<HeaderError> {
        match self.read_control() {
            Err(HeaderError::Damaged) => {}
            intact => return intact.err(),
        }
        let newest = segment_name(self.segments().ok()?.pop()?);
        HeaderPage::read(&self.open(Dir::Wal, &newest).ok()?)
            .ok()?
            .header()
            .err()
    }

    pub(crate) fn of_any_version(path: &Path) -> Result<Source> {
        if is_url(path) {
            return Err(Error::wrong_flag(
                "this command reads no URL; run `walctl restore URL --into DIR`, and give it that directory",
            ));
        }
        Ok(Source::new(
            path,
            DiskStorage::open(path).context(path.display())?,
            None,
        ))
    }

    fn new(path: &Path, disk: DiskStorage, single_file: Option<(String, Lsn)>) -> Source {
        let mut source = Source {
            path: path.to_owned(),
            disk,
            single_file,
            pinned: None,
            was_live: false,
            is_locked_here: false,
            had_control: false,
        };
        source.was_live = source.is_live();
        source.had_control = !source.lacks(Dir::Root, CONTROL_NAME);
        if let Some(Rewind { lsn, name }) = source.pending_rewind() {
            note!(
                "the server is truncating {} at lsn {lsn}; the cluster has discarded the later records. They are saved in diverged/{name}",
                path.display()
            );
        }
        let segments = source
            .segments()
            .into_iter()
            .flatten()
            .map(|lsn| (Dir::Wal, segment_name(lsn)));
        let snapshots = source
            .snapshots()
            .into_iter()
            .flatten()
            .map(|lsn| (Dir::Snap, snapshot_name(lsn)));
        for (dir, name) in segments.chain(snapshots) {
            progress::add_total(source.open(dir, &name).and_then(|file| file.len()).unwrap_or(0));
        }
        source
    }

    /// This directory with the files that it has now, even if a server or a fetch removes them later.
    pub(crate) fn pin(&self) -> Result<Source> {
        let mut source = self.clone();
        source.pinned = Some(Arc::new(Pinned::open(&self.disk)?));
        Ok(source)
    }

    /// The path as the operator typed it.
    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    pub(crate) fn is_single_file(&self) -> bool {
        self.single_file.is_some()
    }

    /// An unreadable marker counts too.
    pub(crate) fn is_backup(&self) -> bool {
        !self.lacks(Dir::Root, BACKUP_MARKER)
    }

    /// Whether a server holds the directory now, or held it when the command started.
    pub(crate) fn is_live(&self) -> bool {
        self.was_live || (!self.is_locked_here && is_locked(&self.path).unwrap_or(false))
    }

    /// The first lsn of each segment, ascending.
    pub(crate) fn segments(&self) -> Result<Vec<Lsn>> {
        self.lsns(Dir::Wal)
    }

    /// The start lsn of each snapshot, ascending.
    pub(crate) fn snapshots(&self) -> Result<Vec<Lsn>> {
        self.lsns(Dir::Snap)
    }

    fn lacks(&self, dir: Dir, name: &str) -> bool {
        self.open(dir, name)
            .is_err_and(|error| error.kind() == io::ErrorKind::NotFound)
    }

    /// Fails if the whole directory is being removed, which would look like damage.
    pub(crate) fn check_not_removed(&self) -> Result<()> {
        if self.had_control && self.lacks(Dir::Root, CONTROL_NAME) {
            return Err(Error::failed(format!(
                "{} was removed while walctl was reading it, so ignore any findings; retry. Stop a walctl fetch before you read its previous copy",
                self.path.display()
            )));
        }
        Ok(())
    }

    /// Whether a running server has removed this snapshot.
    pub(crate) fn has_removed_snapshot(&self, start: Lsn) -> bool {
        self.is_live() && self.snapshots().is_ok_and(|starts| !starts.contains(&start))
    }

    /// Whether a running server has removed the log at `lsn`.
    pub(crate) fn has_removed_log(&self, lsn: Lsn) -> bool {
        self.is_live() && self.first_lsn().is_ok_and(|first| first > lsn)
    }

    /// Whether a running server has removed this result file after its death.
    pub(crate) fn has_removed_file(&self, file: &ListedFile) -> bool {
        self.lacks(Dir::Results, &file.id.name())
            && self.is_live()
            && self
                .newest_file_list()
                .is_some_and(|listed| !listed.contains(file))
    }

    /// The result files of the newest snapshot, unless its list is unreadable.
    pub(crate) fn newest_file_list(&self) -> Option<Vec<ListedFile>> {
        loop {
            let Some(start) = self.snapshots().ok()?.pop() else {
                return Some(Vec::new());
            };
            match results::listed_by(self, start) {
                Err(_) if self.has_removed_snapshot(start) => {}
                listed => return listed.ok(),
            }
        }
    }

    /// Compares a result file with its listed length and checksum.
    pub(crate) fn check_result_file(&self, listed: &ListedFile) -> io::Result<()> {
        results::check(self.open(Dir::Results, &listed.id.name())?, listed, &mut || {})
    }

    /// Writes a result file to `copy`. Returns false if it is missing or damaged.
    pub(crate) fn copy_result_file(&self, listed: &ListedFile, copy: &mut dyn Write) -> io::Result<bool> {
        let original = match self.open(Dir::Results, &listed.id.name()) {
            Err(error) if results::is_lost(&error) => return Ok(false),
            opened => opened?,
        };
        let mut checksum = Checksum::new();
        let mut chunk = vec![0; COPY_BYTES];
        for offset in (0..listed.bytes).step_by(COPY_BYTES) {
            let count = match read_exact_or_end(&original, offset, &mut chunk) {
                Err(error) if results::is_lost(&error) => return Ok(false),
                read => read?,
            };
            checksum.update(&chunk[..count]);
            copy.write_all(&chunk[..count])?;
        }
        Ok(checksum.digest() == listed.checksum)
    }

    /// Gives a regular file a second name in the directory `into`.
    pub(crate) fn link(&self, dir: Dir, name: &str, into: &Path) -> io::Result<()> {
        let link = into.join(name);
        // A renewal can rename a backup at any time.
        std::fs::hard_link(self.disk.current_path().join(dir.join(name)), &link)?;
        // A symlink could lead to any file of root. The check uses the new name, which the source's owner cannot replace.
        if !link.symlink_metadata()?.is_file() {
            std::fs::remove_file(link)?;
            return Err(io::Error::other(format!("{name} is not a regular file")));
        }
        Ok(())
    }

    fn lsns(&self, dir: Dir) -> Result<Vec<Lsn>> {
        list_lsns(self, dir).context(self.describe(dir, ""))
    }

    /// The lsn at which the retained log starts. Fails if there is no segment.
    pub(crate) fn first_lsn(&self) -> Result<Lsn> {
        self.segments()?.first().copied().ok_or_else(|| self.no_log())
    }

    pub(crate) fn no_log(&self) -> Error {
        Error::failed(format!("{} contains no log; check the path", self.path.display()))
    }

    /// The valid segment headers, oldest first.
    pub(crate) fn headers(&self) -> impl DoubleEndedIterator<Item = SegmentHeader> {
        self.segments().into_iter().flatten().filter_map(|first| {
            let file = self.open(Dir::Wal, &segment_name(first)).ok()?;
            HeaderPage::read(&file).ok()?.header().ok()
        })
    }

    /// The control file, unless it is missing or damaged.
    pub(crate) fn control(&self) -> Option<Control> {
        self.read_control().ok()
    }

    /// How far the log's clock was ahead of its machine's clock. Without a control file, this is 0.
    pub(crate) fn clock_offset_ms(&self) -> i64 {
        self.control().map_or(0, |control| control.clock_offset_ms)
    }

    /// The time that a server would assume if it started on the source now, which decides what has expired. `log_time` is that of its last record.
    pub(crate) fn present_time(&self, log_time: UnixMs) -> UnixMs {
        clock::after_start(UnixMs::new(now_ms()), self.clock_offset_ms()).max(log_time)
    }

    /// A missing or unreadable file counts as damaged.
    fn read_control(&self) -> std::result::Result<Control, HeaderError> {
        let file = self
            .open(Dir::Root, CONTROL_NAME)
            .map_err(|_| HeaderError::Damaged)?;
        Control::from_copies(read_copies(&file).map(|copy| copy.unwrap_or(Err(HeaderError::Damaged))))
    }

    /// The truncation that a cluster node has begun. The log may still contain the records that it removes.
    pub(crate) fn pending_rewind(&self) -> Option<Rewind> {
        match self.control()?.pending_change {
            PendingChange::Rewind(rewind) => Some(rewind),
            _ => None,
        }
    }

    /// The ids in the control file or, without one, in the newest valid segment header.
    pub(crate) fn identity(&self) -> Option<(ClusterId, NodeId)> {
        let from_control = self.control().map(|control| (control.cluster, control.node));
        from_control.or_else(|| {
            self.headers()
                .next_back()
                .map(|header| (header.cluster, header.node))
        })
    }

    /// The name of a segment as the output shows it.
    pub(crate) fn segment_label(&self, name: &str) -> String {
        self.single_file
            .as_ref()
            .map_or_else(|| Dir::Wal.join(name), |(name, _)| name.clone())
    }
}

fn read_only<T>() -> io::Result<T> {
    Err(io::ErrorKind::ReadOnlyFilesystem.into())
}

impl Storage for Source {
    type File = SourceFile;

    fn list(&self, dir: Dir) -> io::Result<Vec<String>> {
        if let Some(names) = self.pinned.as_ref().and_then(|pinned| pinned.list(dir)) {
            return Ok(names);
        }
        match &self.single_file {
            None => self.disk.list(dir),
            Some((_, first)) if dir == Dir::Wal => Ok(vec![segment_name(*first)]),
            Some(_) => Ok(Vec::new()),
        }
    }

    fn open(&self, dir: Dir, name: &str) -> io::Result<SourceFile> {
        if let Some(file) = self.pinned.as_ref().and_then(|pinned| pinned.get(dir, name)) {
            return Ok(SourceFile(file));
        }
        let file = match &self.single_file {
            None => self.disk.open(dir, name),
            Some((name, _)) if dir == Dir::Wal => self.disk.open(Dir::Root, name),
            Some(_) => Err(io::ErrorKind::NotFound.into()),
        };
        file.map(|file| SourceFile(Arc::new(file)))
    }

    fn available_bytes(&self) -> io::Result<u64> {
        self.disk.available_bytes()
    }

    fn describe(&self, dir: Dir, name: &str) -> String {
        self.disk.describe(dir, name)
    }

    fn open_write(&self, _: Dir, _: &str) -> io::Result<SourceFile> {
        read_only()
    }

    fn create(&self, _: Dir, _: &str) -> io::Result<SourceFile> {
        read_only()
    }

    fn rename(&self, _: Dir, _: &str, _: &str) -> io::Result<()> {
        read_only()
    }

    fn move_to_diverged(&self, _: Dir, _: &str, _: &str) -> io::Result<()> {
        read_only()
    }

    fn remove(&self, _: Dir, _: &str) -> io::Result<()> {
        read_only()
    }

    fn sync_dir(&self, _: Dir) -> io::Result<()> {
        read_only()
    }

    fn create_dir(&self, _: Dir) -> io::Result<()> {
        read_only()
    }
}

impl StorageFile for SourceFile {
    fn len(&self) -> io::Result<u64> {
        self.0.len()
    }

    fn read_at(&self, offset: u64, buf: &mut [u8]) -> io::Result<usize> {
        self.0
            .read_at(offset, buf)
            .inspect(|bytes| progress::advance(*bytes))
    }

    fn write_at(&self, _: u64, _: &[u8]) -> io::Result<usize> {
        read_only()
    }

    fn sync_data(&self) -> io::Result<()> {
        read_only()
    }

    fn set_len(&self, _: u64) -> io::Result<()> {
        read_only()
    }
}
