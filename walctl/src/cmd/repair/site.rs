//! The directory under repair. Every change is one commit of [`idem_wal::recovery::unfinished`].

use std::io::{self, BufWriter, Write};

use idem_protocol::results::ListedFile;
use idem_wal::recovery::LogReport;
use idem_wal::recovery::unfinished::{self, Step};
use idem_wal::storage::{Dir, DiskStorage, Staged, Storage, StorageFile};
use jiff::Timestamp;

use super::args::Args;
use crate::read::source::Source;
use crate::terminal::exit::{Context, Error, Result};
use crate::terminal::output::note;
use crate::write::destination::Destination;
use crate::write::file_writer::FileWriter;

const BUFFER_BYTES: usize = 1 << 20;

pub(super) struct Site {
    pub(super) destination: Destination,
    /// Reads the directory's present files.
    pub(super) own: Source,
    /// The files that have an intact replacement now, or would get one after a dry run.
    pub(super) replaced: Vec<String>,
    /// The name of this run's folder in `diverged/`.
    folder: String,
    command: String,
    pub(super) is_dry_run: bool,
}

impl Site {
    /// Locks the directory, and ends the work of an interrupted run.
    pub(super) fn open(args: &Args) -> Result<Site> {
        let destination = Destination::lock(&args.dir)?;
        let storage = &destination.storage;
        let dir = args.dir.display();
        match destination.journal()? {
            Some(journal) if journal.step == Step::Restoring || args.dry_run => {
                return Err(Error::failed(format!(
                    "{dir} is unfinished; repeat `{}`",
                    journal.command
                )));
            }
            Some(journal) => {
                note!("continuing after an interrupted repair");
                unfinished::resume_repair(storage, journal).context(&dir)?;
            }
            None => {}
        }
        let mut folder = format!("repair-{}", Timestamp::now().strftime("%Y-%m-%dT%H%M%SZ"));
        let earlier = storage.list(Dir::Diverged).context(&dir)?;
        while earlier.contains(&folder) {
            folder.push('+');
        }
        Ok(Site {
            own: Source::locked(&args.dir)?,
            destination,
            replaced: Vec::new(),
            folder,
            command: args.command(),
            is_dry_run: args.dry_run,
        })
    }

    /// The path of this run's folder, unless the run has put nothing there.
    pub(super) fn used_folder(&self) -> Option<String> {
        let path = self.destination.path.join(Dir::Diverged.join(&self.folder));
        path.exists().then(|| path.display().to_string())
    }

    /// Replaces one damaged or missing file with the bytes that `write` gives. The caller has tried `write` before.
    pub(super) fn replace(
        &mut self,
        dir: Dir,
        name: &str,
        write: impl FnOnce(&mut dyn Write) -> Result<()>,
    ) -> Result<()> {
        let path = dir.join(name);
        if self.is_dry_run {
            note!("{path} is damaged or missing, and can be replaced");
        } else {
            // The second name is the mark of a damaged result file.
            let old = vec![(dir, name.to_owned()), (dir, format!("{name}.damaged"))];
            self.change(old, |staged| {
                staged.create_dir(dir).context(&path)?;
                let file = staged.create(dir, name).context(&path)?;
                let mut buffer = BufWriter::with_capacity(BUFFER_BYTES, FileWriter::new(&file));
                write(&mut buffer)?;
                buffer.flush().and_then(|()| file.sync_data()).context(&path)
            })?;
            note!("replaced {path}, and lost no readable record");
        }
        self.replaced.push(path);
        Ok(())
    }

    /// Replaces the files `old` with those that `write` creates and syncs.
    pub(super) fn change<T>(
        &self,
        old: Vec<(Dir, String)>,
        write: impl FnOnce(&Staged<DiskStorage>) -> Result<T>,
    ) -> Result<T> {
        assert!(!self.is_dry_run, "a dry run writes nothing");
        let storage = &self.destination.storage;
        let dir = self.destination.path.display();
        let attempt = || {
            let staged = unfinished::begin_repair(storage, &self.command).context(&dir)?;
            let written = write(&staged)?;
            unfinished::commit_repair(storage, &self.command, &self.folder, old).context(&dir)?;
            Ok(written)
        };
        let result = attempt();
        if result.is_err() {
            // This frees the space of a full disk. If it fails too, the journal stays for the next run.
            if let Ok(Some(journal)) = self.destination.journal()
                && journal.step == Step::Staging
            {
                let _ = unfinished::resume_repair(storage, journal);
            }
            note!("nothing is lost; correct the following problem, and repeat the command");
        }
        result
    }

    /// Syncs the segment in which the log of `report` ends.
    pub(super) fn sync_newest_segment(&self, report: &LogReport) -> Result<()> {
        let name = &report.end.as_ref().expect("the scan has reached the end").segment;
        let file = self.destination.storage.open_write(Dir::Wal, name);
        file.and_then(|file| file.sync_data())
            .context(Dir::Wal.join(name))
    }

    /// Makes the old log in the folder a whole directory, which walctl can read. The server removes the links when they expire.
    pub(super) fn link_into_folder(&self, files: &[ListedFile]) -> io::Result<()> {
        let path = self.destination.path.join(Dir::Diverged.join(&self.folder));
        let folder = Destination::lock(&path).map_err(io::Error::other)?;
        folder.storage.create_dir(Dir::Results)?;
        for file in files {
            let results = path.join(Dir::Results.path());
            self.own.link(Dir::Results, &file.id.name(), &results)?;
        }
        Ok(())
    }
}
