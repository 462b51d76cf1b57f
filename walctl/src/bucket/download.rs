//! Turns one copy into a backup directory again, from which `restore` continues as from any other.

use std::io;

use idem_cli::text::Time;
use idem_protocol::results::ListedFile;
use idem_protocol::wal::parse_snapshot_name;
use idem_wal::control::{CONTROL_NAME, ControlFile};
use idem_wal::results::{self, marks};
use idem_wal::storage::durable::write_all_at;
use idem_wal::storage::{Dir, DiskStorage, Storage, StorageFile};

use super::folder::Folder;
use super::history::History;
use super::manifest::{CopyName, File, Manifest, Moment, checksum, result_parts};
use super::store::Store;
use super::{check_url, choice, in_parallel};
use crate::read::state::Target;
use crate::terminal::exit::{Context, Error, Exit, Result};
use crate::terminal::output::{Object, note, object};
use crate::terminal::progress;

/// A copy that was chosen for a restore.
pub(crate) struct Download<'a> {
    folder: Folder<'a>,
    name: CopyName,
    manifest: Manifest,
    /// The end of the folder's newest copy.
    newest: Moment,
}

impl Download<'_> {
    /// Calls `restore` with the copy below `url` that gives `target`. Writes nothing by itself.
    pub(crate) fn with<T>(
        url: &str,
        target: Target,
        restore: impl FnOnce(&Download<'_>) -> Result<T>,
    ) -> Result<T> {
        check_url(url)?;
        let (url, generation) = choice::split_generation(url);
        let store = Store::open(url)?;
        let folder = choice::folder(&store)?;
        let history = History::find(&folder, generation.as_ref())?;
        let (name, manifest) = history.copy(&folder, target)?;
        note!(
            "reading the copy in {} that ends at lsn {} ({})",
            folder.url(""),
            name.end.lsn,
            Time::from(name.end.time())
        );
        restore(&Download {
            newest: history.end().unwrap_or(name.end),
            folder,
            name,
            manifest,
        })
    }

    /// The figures for a dry run.
    pub(crate) fn summary(&self) -> Object {
        object! {
            folder: self.folder.url(""),
            lsn: self.name.end.lsn,
            time_ms: self.name.end.time_ms,
            dry_run: true,
        }
    }

    /// A sentence about the records that only newer copies have.
    pub(crate) fn later_records(&self) -> Option<String> {
        (self.newest > self.name.end).then(|| {
            format!(
                "left behind: the later records in {}, up to {}",
                self.folder.url(""),
                Time::from(self.newest.time())
            )
        })
    }

    /// Writes the copy into `storage`, and keeps the intact result files of an interrupted run.
    ///
    /// After a missing or damaged object, it writes everything else, and fails with [`Exit::Hole`] or [`Exit::Rot`].
    pub(crate) fn write(
        &self,
        storage: &DiskStorage,
        require_space: &dyn Fn(u64) -> Result<()>,
    ) -> Result<()> {
        clear(storage).context(storage.describe(Dir::Root, ""))?;
        let parts = self.manifest.files.iter().flat_map(|file| &file.parts);
        let bytes = parts.map(|part| u64::from(part.bytes)).sum();
        require_space(bytes)?;
        progress::begin("downloading the log", bytes);
        let mut problems = in_parallel(&self.manifest.files, |file| self.write_file(storage, file))?;

        let mut shared = self.listed_results(storage, problems.iter().any(Option::is_some))?;
        let is_unshared = |file: &mut ListedFile| self.manifest.file(&file.id.name()).is_some();
        for damaged in shared.extract_if(.., is_unshared) {
            mark_damaged(storage, &damaged)?;
        }
        let absent = shared
            .iter()
            .filter(|file| !results::are_present(storage, &[**file]));
        require_space(absent.map(|file| file.bytes).sum())?;
        progress::begin(
            "downloading result files",
            shared.iter().map(|file| file.bytes).sum(),
        );
        problems.extend(in_parallel(&shared, |file| self.write_result(storage, file))?);

        let control = self.manifest.control().expect("the manifest was checked");
        ControlFile::create(storage.clone(), control).context("writing the control file")?;
        problems.into_iter().flatten().next().map_or(Ok(()), Err)
    }

    /// The result files of the downloaded snapshot. Only a damaged object excuses an unreadable list.
    fn listed_results(&self, storage: &DiskStorage, has_damage: bool) -> Result<Vec<ListedFile>> {
        let snapshot = self
            .manifest
            .files
            .iter()
            .find_map(|file| parse_snapshot_name(&file.name));
        match snapshot.map(|base| results::listed_by(storage, base)) {
            None => Ok(Vec::new()),
            Some(Ok(listed)) => Ok(listed),
            // The restore would take every result file for lost, and `--yes` would accept that.
            Some(Err(problem)) if !has_damage => Err(problem).context("reading the downloaded snapshot"),
            Some(Err(problem)) => {
                note!("cannot read the result files from the snapshot: {problem}");
                Ok(Vec::new())
            }
        }
    }

    /// Returns the first missing or damaged part.
    fn write_file(&self, storage: &DiskStorage, file: &File) -> Result<Option<Error>> {
        let dir = file.dir().expect("the manifest was checked");
        if file.parts.is_empty() {
            return Ok(None);
        }
        let mut output = Output::create(storage, dir, &file.name, file.bytes)?;
        for part in &file.parts {
            let key = part.key(&self.name.generation, &file.name);
            let contents = output.fill(part.offset, self.folder.get(&key, part.bytes.into()))?;
            if contents.is_some_and(|contents| checksum(&contents) != part.checksum) {
                output.report(self.folder.damaged(&key));
            }
        }
        output.finish()
    }

    fn write_result(&self, storage: &DiskStorage, listed: &ListedFile) -> Result<Option<Error>> {
        let name = listed.id.name();
        let check = || results::check(storage.open(Dir::Results, &name)?, listed, &mut || {});
        if check().is_ok() {
            // The interrupted run may have ended before its sync.
            let file = storage
                .open_write(Dir::Results, &name)
                .and_then(|file| file.sync_data());
            return file.map(|()| None).context(storage.describe(Dir::Results, &name));
        }
        let mut output = Output::create(storage, Dir::Results, &name, listed.bytes)?;
        let parts = Vec::from_iter(result_parts(listed));
        for part in &parts {
            output.fill(part.offset, self.folder.get(&part.key, part.bytes.into()))?;
        }
        match (check(), &parts[..]) {
            (Ok(()), _) => {}
            (Err(error), _) if error.kind() != io::ErrorKind::InvalidData => {
                return Err(error).context(&output.path);
            }
            _ if output.problem.is_some() => {}
            (_, [only]) => output.report(self.folder.damaged(&only.key)),
            _ => output.report(self.folder.damaged(&format!("results/{name}.*"))),
        }
        output.finish()
    }
}

/// The restore links the other result files without reading them again.
fn mark_damaged(storage: &DiskStorage, file: &ListedFile) -> Result<()> {
    let marked = marks::set(storage, file.id).and_then(|()| storage.sync_dir(Dir::Results));
    marked.context(storage.describe(Dir::Results, &file.id.name()))
}

/// Removes the work of an interrupted run, which may have chosen another copy. A result file's name is proof enough.
fn clear(storage: &DiskStorage) -> io::Result<()> {
    if storage.list(Dir::Root)?.iter().any(|name| name == CONTROL_NAME) {
        storage.remove(Dir::Root, CONTROL_NAME)?;
    }
    for dir in [Dir::Wal, Dir::Snap] {
        storage.create_dir(dir)?;
        for name in storage.list(dir)? {
            storage.remove(dir, &name)?;
        }
    }
    for id in marks::list(storage)? {
        marks::clear(storage, id);
    }
    storage.create_dir(Dir::Results)
}

/// A file that is being downloaded. A missing part stays zeros.
struct Output {
    file: <DiskStorage as Storage>::File,
    path: String,
    problem: Option<Error>,
}

impl Output {
    fn create(storage: &DiskStorage, dir: Dir, name: &str, bytes: u64) -> Result<Output> {
        let path = storage.describe(dir, name);
        let file = storage.create(dir, name).context(&path)?;
        file.set_len(bytes).context(&path)?;
        Ok(Output {
            file,
            path,
            problem: None,
        })
    }

    /// Writes a downloaded part, and returns it. A failed request is an error, because the object may be intact.
    fn fill(&mut self, offset: u64, downloaded: Result<Vec<u8>>) -> Result<Option<Vec<u8>>> {
        match downloaded {
            Ok(contents) => {
                write_all_at(&self.file, offset, &contents).context(&self.path)?;
                progress::advance(contents.len());
                Ok(Some(contents))
            }
            Err(error) if matches!(error.exit(), Exit::Hole | Exit::Rot) => {
                self.report(error);
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }

    /// The rest of the download can take hours, so the operator learns of each problem at once.
    fn report(&mut self, problem: Error) {
        note!("{problem}");
        self.problem.get_or_insert(problem);
    }

    fn finish(self) -> Result<Option<Error>> {
        self.file.sync_data().context(&self.path)?;
        Ok(self.problem)
    }
}
