//! Makes a copy of a running backup.
//!
//! The uploader only reads the backup, like any other walctl. It checks every byte before it sends it, so that damage on the
//! backup's disk cannot become a complete copy unnoticed.

use std::collections::BTreeMap;
use std::path::Path;

use idem_cli::text::Time;
use idem_protocol::control::Control;
use idem_protocol::results::ListedFile;
use idem_protocol::wal::{SEGMENT_HEADER_BYTES, parse_segment_name, segment_name, snapshot_name};
use idem_protocol::{HistoryEntry, Lsn};
use idem_replica::BACKUP_MARKER;
use idem_wal::reader::snapshot;
use idem_wal::results;
use idem_wal::storage::durable::read_exact_or_end;
use idem_wal::storage::{Dir, Storage, StorageFile};

use super::folder::Folder;
use super::manifest::{
    CopyName, File, Generation, Manifest, Moment, Part, checksum, cut, encode_control, result_parts,
};
use super::store::Store;
use super::{check_url, in_parallel, prune};
use crate::read::generations;
use crate::read::log::{Event, Log};
use crate::read::marker;
use crate::read::source::{Source, SourceFile};
use crate::terminal::exit::{Context, Error, Exit, Result};
use crate::terminal::output::note;

pub(crate) struct Uploader {
    store: Store,
    retention_ms: u64,
    /// The last copy of each generation. This process has checked its files, so the next copy need not read them again.
    checked: BTreeMap<Generation, Manifest>,
}

impl Uploader {
    /// Sends no request.
    pub(crate) fn new(url: &str, retention_ms: u64) -> Result<Uploader> {
        check_url(url)?;
        Ok(Uploader {
            store: Store::open(url)?,
            retention_ms,
            checked: BTreeMap::new(),
        })
    }

    /// Copies the backup in `dir`, and removes the expired copies. Returns the Unix time at which the copy was up to date.
    pub(crate) fn upload(&mut self, dir: &Path) -> Result<u64> {
        // The marker comes first, so that it never claims more than the copy has.
        let current_at_ms = marker::modified_ms(&dir.join(BACKUP_MARKER)).context(dir.display())?;
        let sources = generations::open_all(dir)?;
        let folder = Folder::list(&self.store, &read_control(&sources[0])?.cluster.to_string())?;

        let (newest, manifest) = copy(&sources[0], &folder, &self.checked)?;
        let mut checked = BTreeMap::from([(newest.generation.clone(), manifest)]);
        // The records just before a renewal are in the new snapshot too, but `--to-time` needs them as log.
        for previous in &sources[1..] {
            match copy(previous, &folder, &self.checked) {
                Ok((name, manifest)) => _ = checked.insert(name.generation, manifest),
                Err(error) => note!("cannot upload {}: {error}", previous.path().display()),
            }
        }
        self.checked = checked;
        if folder.sent_bytes() > 0 {
            note!(
                "uploaded {} bytes to {}; the copy ends at lsn {} ({})",
                folder.sent_bytes(),
                folder.url(""),
                newest.end.lsn,
                Time::from(newest.end.time())
            );
        }

        let pruned = folder.stored_ms(&newest.key()).and_then(|stored_ms| {
            let cutoff_ms = stored_ms.min(current_at_ms).saturating_sub(self.retention_ms);
            prune::run(
                &folder,
                &Vec::from_iter(self.checked.keys()),
                newest.end,
                cutoff_ms,
            )
        });
        if let Err(error) = pruned {
            note!("the copy is complete, but the old ones stay: {error}");
        }
        Ok(current_at_ms)
    }
}

fn read_control(source: &Source) -> Result<Control> {
    let path = source.path().display();
    source.control().ok_or_else(|| {
        Error::failed(format!(
            "{path} has no valid control file; run walctl verify on it"
        ))
    })
}

/// Uploads what the folder lacks of one generation, and then the manifest.
fn copy(
    source: &Source,
    folder: &Folder<'_>,
    checked: &BTreeMap<Generation, Manifest>,
) -> Result<(CopyName, Manifest)> {
    // The control file comes first, so that it never describes a longer log than the scan finds.
    let mut control = read_control(source)?;
    let generation = Generation::new(control.node);
    let checked = checked.get(&generation);
    let base = source.snapshots()?.pop();
    let start = match (checked, base) {
        (Some(checked), _) => checked.start,
        (None, Some(base)) => check_snapshot(source, base, &control)?,
        (None, None) => Moment::default(),
    };
    let log = scan_log(source, checked, start, &mut control.history)?;

    let earlier = match checked {
        Some(manifest) => Earlier::Checked(manifest),
        // A manifest that is unreadable costs only a longer upload.
        None => {
            let last = folder
                .copies()
                .into_iter()
                .rfind(|copy| copy.generation == generation);
            let manifest = last.and_then(|copy| folder.manifest(&copy).ok());
            manifest.map_or(Earlier::None, Earlier::FromBucket)
        }
    };
    let sender = Sender {
        source,
        folder,
        generation: &generation,
        earlier,
    };

    let mut files = sender.send_results(base)?;
    let snapshot = base.map(|base| Extent {
        dir: Dir::Snap,
        name: snapshot_name(base),
        used_bytes: None,
    });
    let extents = Vec::from_iter(snapshot.into_iter().chain(log.segments));
    files.extend(in_parallel(&extents, |extent| sender.send(extent))?);

    // With the clean mark, a restore notices each record that is missing at the end.
    control.clean_end = Some(Lsn::new(log.end.lsn));
    control.newest_segment = files.last().and_then(|file| parse_segment_name(&file.name));
    let manifest = Manifest {
        start,
        end: log.end,
        control: encode_control(control),
        files,
    };
    let contents = manifest.encode();
    let name = CopyName {
        end: manifest.end,
        generation,
        checksum: checksum(&contents),
    };
    folder.add(&name.key(), contents)?;
    Ok((name, manifest))
}

/// Reads the whole snapshot, and returns the first state that it gives.
fn check_snapshot(source: &Source, base: Lsn, control: &Control) -> Result<Moment> {
    let name = snapshot_name(base);
    match snapshot::read(source, &name, Some(control.cluster), &mut |_, _| {}) {
        Ok(snapshot) => Ok(Moment::new(snapshot.trailer.log_time, snapshot.trailer.end_lsn)),
        Err(problem) => Err(damaged(source, format_args!("snap/{name}: {problem}"))),
    }
}

fn damaged(source: &Source, problem: impl std::fmt::Display) -> Error {
    let path = source.path().display();
    Error::Failed(
        Exit::Rot,
        format!("{path} is damaged, so it is not uploaded: {problem}; run walctl verify on it"),
    )
}

/// The bytes of a file that belong to a copy.
struct Extent {
    dir: Dir,
    name: String,
    /// `None` for the whole file.
    used_bytes: Option<u64>,
}

struct ScannedLog {
    segments: Vec<Extent>,
    end: Moment,
}

/// Finds the end of each segment's frames. It reads from the last segment of the `checked` copy on, because the others are closed.
///
/// Adds the epochs that have begun since `history` was read.
fn scan_log(
    source: &Source,
    checked: Option<&Manifest>,
    start: Moment,
    history: &mut Vec<HistoryEntry>,
) -> Result<ScannedLog> {
    let extent = |name: &str, used_bytes| Extent {
        dir: Dir::Wal,
        name: name.to_owned(),
        used_bytes: Some(used_bytes),
    };
    let mut segments = Vec::new();
    for file in checked.iter().flat_map(|copy| &copy.files) {
        if file.dir() == Some(Dir::Wal) {
            let used_bytes = file.parts.last().map_or(0, |part| part.end());
            segments.push(extent(&file.name, used_bytes));
        }
    }
    let first = match segments.pop().and_then(|open| parse_segment_name(&open.name)) {
        Some(first) => first,
        None => source.first_lsn()?,
    };
    segments.push(extent(&segment_name(first), SEGMENT_HEADER_BYTES as u64));

    let mut end = Moment {
        time_ms: start.time_ms,
        lsn: first.get(),
    };
    let mut log = Log::open(source, first..Lsn::MAX)?;
    while let Some(event) = log.next()? {
        match event {
            Event::Frame(frame) => {
                let name = frame.file.rsplit('/').next().unwrap_or_default();
                segments.pop_if(|segment| segment.name == name);
                segments.push(extent(name, frame.offset + frame.header.frame_bytes()));
            }
            Event::Record(entry) => {
                end = Moment::new(entry.raw.time, entry.raw.end());
                if let Some(epoch) = entry.record.history_entry(entry.raw.lsn)
                    && history.last().is_none_or(|last| last.first_lsn < epoch.first_lsn)
                {
                    history.push(epoch);
                }
            }
            Event::Gap(gap) => return Err(damaged(source, gap)),
        }
    }
    // The reader takes damage in the last frame of a live log for a write in progress.
    let known_lsn = checked.map_or(start.lsn, |copy| copy.end.lsn);
    if end.lsn < known_lsn {
        let problem = format_args!("its log ends at lsn {}, but had reached lsn {known_lsn}", end.lsn);
        return Err(damaged(source, problem));
    }
    // A snapshot's time can be later than that of the last record.
    end.time_ms = end.time_ms.max(start.time_ms);
    Ok(ScannedLog { segments, end })
}

/// The last copy of a generation. The next one reuses its parts.
enum Earlier<'a> {
    /// This process has made it, and has held the backup since.
    Checked(&'a Manifest),
    /// An earlier process has made it. The volume may have returned to a disk snapshot since, and framed its log differently.
    FromBucket(Manifest),
    None,
}

impl Earlier<'_> {
    /// The parts of a file, and whether only damage can have changed their bytes.
    fn parts_of(&self, extent: &Extent) -> (&[Part], bool) {
        let (manifest, is_checked) = match self {
            Earlier::Checked(manifest) => (*manifest, true),
            Earlier::FromBucket(manifest) => (manifest, false),
            Earlier::None => return (&[], false),
        };
        let parts = manifest.file(&extent.name).map_or(&[][..], |file| &file.parts);
        // The backup can replace a segment that has no frame, and a damaged result file.
        let is_replaceable = match extent.dir {
            Dir::Wal => parts
                .last()
                .is_some_and(|part| part.end() == SEGMENT_HEADER_BYTES as u64),
            dir => dir == Dir::Results,
        };
        (parts, is_checked && !is_replaceable)
    }
}

/// Uploads the files of one generation.
struct Sender<'a> {
    source: &'a Source,
    folder: &'a Folder<'a>,
    generation: &'a Generation,
    earlier: Earlier<'a>,
}

impl Sender<'_> {
    /// Uploads the result files of the snapshot at `base`. Returns those that the manifest must list.
    fn send_results(&self, base: Option<Lsn>) -> Result<Vec<File>> {
        let listed = base.map(|base| results::listed_by(self.source, base)).transpose();
        let listed = listed
            .map_err(|problem| damaged(self.source, problem))?
            .unwrap_or_default();
        // The list comes first, because it keeps another uploader from pruning these files.
        let needs = String::from_iter(listed.iter().map(|file| format!("{}\n", file.id)));
        let key = format!("{}{:016x}", self.generation.needs(), checksum(needs.as_bytes()));
        self.folder.add(&key, needs.into_bytes())?;
        let unshared = in_parallel(&listed, |file| self.send_result(file))?;
        Ok(unshared.into_iter().flatten().collect())
    }

    /// A damaged file must not get the shared name, but a refusal would leave all new records without a copy.
    /// The copy thus has the file as the backup has it, and its restore reports the same loss as that of the backup.
    fn send_result(&self, listed: &ListedFile) -> Result<Option<File>> {
        let missing =
            Vec::from_iter(result_parts(listed).filter(|part| !self.folder.has(&part.key, part.bytes)));
        if missing.is_empty() {
            return Ok(None);
        }
        let name = listed.id.name();
        match self.source.check_result_file(listed) {
            Ok(()) => {}
            Err(error) if error.kind() == std::io::ErrorKind::InvalidData => {
                note!("uploading results/{name} although it is damaged: {error}; run walctl verify");
                let extent = Extent {
                    dir: Dir::Results,
                    name,
                    used_bytes: None,
                };
                return self.send(&extent).map(Some);
            }
            // A snapshot can list a file that has died since.
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
                self.source.check_not_removed()?;
                return Ok(Some(File {
                    name,
                    bytes: 0,
                    parts: Vec::new(),
                }));
            }
            Err(error) => return Err(error).context(self.source.describe(Dir::Results, &name)),
        }
        let file = LocalFile::open(self.source, Dir::Results, &name)?;
        for part in missing {
            self.folder.add(&part.key, file.read(part.offset, part.bytes)?)?;
        }
        Ok(None)
    }

    /// Reuses the parts of the earlier copy, and uploads the rest.
    fn send(&self, extent: &Extent) -> Result<File> {
        let file = LocalFile::open(self.source, extent.dir, &extent.name)?;
        let used_bytes = extent.used_bytes.unwrap_or(file.bytes);
        let key = |part: Part| part.key(self.generation, &extent.name);
        let (earlier, are_final) = self.earlier.parts_of(extent);

        let mut parts = Vec::new();
        for &part in earlier.iter().take_while(|part| part.end() <= used_bytes) {
            if !(are_final && self.folder.has(&key(part), part.bytes)) {
                let contents = file.read(part.offset, part.bytes)?;
                if Part::of(part.offset, &contents) != part {
                    if are_final {
                        return Err(damaged(self.source, format_args!("{} has changed", extent.name)));
                    }
                    break;
                }
                self.folder.add(&key(part), contents)?;
            }
            parts.push(part);
        }
        for (offset, bytes) in cut(parts.last().map_or(0, |part| part.end()), used_bytes) {
            let contents = file.read(offset, bytes)?;
            let part = Part::of(offset, &contents);
            self.folder.add(&key(part), contents)?;
            parts.push(part);
        }
        Ok(File {
            name: extent.name.clone(),
            bytes: file.bytes,
            parts,
        })
    }
}

struct LocalFile {
    file: SourceFile,
    path: String,
    bytes: u64,
}

impl LocalFile {
    fn open(source: &Source, dir: Dir, name: &str) -> Result<LocalFile> {
        let path = source.describe(dir, name);
        let file = source.open(dir, name).context(&path)?;
        let bytes = file.len().context(&path)?;
        Ok(LocalFile { file, path, bytes })
    }

    fn read(&self, offset: u64, bytes: u32) -> Result<Vec<u8>> {
        let mut contents = vec![0; bytes as usize];
        if read_exact_or_end(&self.file, offset, &mut contents).context(&self.path)? < contents.len() {
            return Err(Error::failed(format!(
                "{} is too short; run walctl verify",
                self.path
            )));
        }
        Ok(contents)
    }
}
