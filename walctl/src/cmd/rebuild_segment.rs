//! `walctl rebuild-segment`: writes a replacement for one damaged or missing segment.
//!
//! A backup has the same records as its node, but its own segments and frames, so its files do not fit. This command frames
//! the records again. Two logs have the same record wherever they have the same epoch at the same lsn.

use std::fs::{self, File};
use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};

use crc32fast::Hasher;
use idem_protocol::control::Control;
use idem_protocol::wal::{FRAME_HEADER_BYTES, FrameHeader, Predecessor, RawRecord, Salt, SegmentHeader};
use idem_protocol::{Epoch, Lsn};

use crate::exit::{Context, Error, Exit, Result};
use crate::log::{Entry, Event, Log};
use crate::output::{Output, note, object};
use crate::source::Source;
use crate::{output_guard, verdict};

const HELP: &str = "\
BACKUP needs only the damaged records, so it may lag behind DIR. The other records come from DIR. FILE appears only if it \
has every record of the segment; otherwise the exit code is 5. Copy FILE over the segment, and run walctl verify. \
If several segments are damaged, replace the oldest first.

Examples:
  walctl rebuild-segment /var/lib/idemd wal/00000000000000000000.wal --from /backup/idemd --into /root/rebuilt.wal";

#[derive(Debug, clap::Args)]
#[command(after_help = HELP)]
pub(crate) struct Args {
    /// The data directory of a stopped server.
    dir: PathBuf,
    /// The segment's name, as walctl verify prints it, or its first lsn.
    #[arg(value_parser = parse_segment)]
    segment: Lsn,
    /// A backup, or the directory of a replica. Only its wal/ is needed.
    #[arg(long, value_name = "BACKUP")]
    from: PathBuf,
    /// The new file, outside both directories. It must not exist.
    #[arg(long, value_name = "FILE")]
    into: PathBuf,
}

fn parse_segment(name: &str) -> Result<Lsn, &'static str> {
    let digits = name.trim_start_matches("wal/").trim_end_matches(".wal");
    let first = digits.parse().map(Lsn::new);
    first.map_err(|_| "expected a name such as wal/00000000000000000000.wal")
}

pub(crate) fn run(args: &Args, out: &mut Output) -> Result<Exit> {
    let (own, backup) = (Source::directory(&args.dir)?, Source::directory(&args.from)?);
    let (dir, into) = (args.dir.display(), args.into.display());
    output_guard::check(&args.into, &args.from)?;
    let path = output_guard::check(&args.into, &args.dir)?;
    if path.exists() {
        return Err(Error::usage(format!("{into} exists; choose a new name")));
    }
    if own.is_live() {
        return Err(Error::usage(format!(
            "{dir} is in use; a running server replaces a damaged segment by itself"
        )));
    }
    let Some(control) = own.control() else {
        return Err(Error::usage(format!(
            "{dir} has no valid control file; check the path, or use walctl restore"
        )));
    };
    let (cluster, _) = backup.identity().ok_or_else(|| backup.no_log())?;
    if cluster != control.cluster {
        let message = format!(
            "{} belongs to another cluster; use a backup of {dir}",
            args.from.display()
        );
        return Err(Error::Failed(Exit::Foreign, message));
    }

    let segment = Damaged {
        own,
        control,
        first: args.segment,
    };
    let temporary = path.with_added_extension("tmp");
    if temporary.exists() {
        return Err(Error::usage(format!(
            "{} exists; remove it if an interrupted run has left it",
            temporary.display()
        )));
    }
    let file = File::create_new(&temporary).context(temporary.display())?;
    let end = segment
        .rebuild(&backup, file, &temporary)
        .inspect_err(|_| drop(fs::remove_file(&temporary)))?;
    output_guard::publish(&temporary, &path).context(&into)?;
    out.json_or_text(
        &object! { first_lsn: segment.first.get(), end_lsn: end.get() },
        format_args!("{into} has every record from lsn {} to {end}", segment.first),
    )?;
    Ok(Exit::Clean)
}

/// The segment that needs a replacement.
struct Damaged {
    own: Source,
    control: Control,
    first: Lsn,
}

impl Damaged {
    /// Writes and syncs the replacement. Returns its end.
    fn rebuild(&self, backup: &Source, file: File, path: &Path) -> Result<Lsn> {
        let end = self.end(backup)?;
        let mut new = Replacement::begin(file, &self.header()?).context(path.display())?;
        // The backup can begin and end inside the segment, and can have damage of its own.
        new.extend(&self.own, backup.first_lsn()?.min(end), |_| true)?;
        while new.end != end {
            let before = new.end;
            new.extend(backup, end, |entry| self.is_shared(entry))?;
            new.extend(&self.own, end, |_| true)?;
            if new.end == before {
                return Err(incomplete(&format!(
                    "neither directory has the record at lsn {before}"
                )));
            }
        }
        new.finish().context(path.display())?;
        Ok(end)
    }

    /// Whether a record of the backup belongs to this node's log. A backup can have records that the node has truncated.
    fn is_shared(&self, entry: &Entry<'_>) -> bool {
        entry.epoch == self.epoch_below(entry.raw.end())
    }

    /// The end of the segment. Only the node's own files can prove it, because the backup may lag.
    fn end(&self, backup: &Source) -> Result<Lsn> {
        if let Some(later) = self.own.headers().find(|header| header.first_lsn > self.first) {
            // The segment before `later` may be another missing one.
            let between = later.predecessor.map(|before| before.first_lsn);
            if between.is_some_and(|lsn| lsn < self.first) {
                return Err(Error::usage(format!(
                    "no segment begins at lsn {}; use the name that walctl verify prints",
                    self.first
                )));
            }
            return Ok(between.filter(|lsn| *lsn > self.first).unwrap_or(later.first_lsn));
        }
        let unknown = || incomplete("the end of the segment is unknown");
        if self.control.newest_segment.max(self.own.segments()?.pop()) != Some(self.first) {
            return Err(unknown());
        }
        if let Some(end) = self.control.clean_end {
            return Ok(end);
        }
        let mut log = Log::open(&self.own, self.first..Lsn::MAX)?.salvage(true);
        // Lost blocks read as zeros, like the unused end of a segment. Damage in the last frame may thus be a longer loss.
        let mut is_last_frame_intact = true;
        while let Some(event) = log.next()? {
            match event {
                Event::Frame(_) => is_last_frame_intact = true,
                Event::Gap(_) => is_last_frame_intact = false,
                Event::Record(_) => {}
            }
        }
        if !is_last_frame_intact || log.truncated_at().is_some() {
            return Err(unknown());
        }
        let end = log.lsn();
        let mut later = Log::open(backup, end..Lsn::MAX)?.salvage(true);
        while let Some(next) = later.next_record()? {
            if next.is_ok_and(|entry| self.is_shared(&entry)) {
                let message = format!(
                    "the log ends at lsn {end}, but the backup has later records, so nothing was written; restore the backup"
                );
                return Err(Error::Failed(Exit::Hole, message));
            }
        }
        Ok(end)
    }

    /// The segment's header with a new salt. The rest of the directory determines a lost header.
    fn header(&self) -> Result<SegmentHeader> {
        let salt = Salt(getrandom::u64().context("reading random bytes")?.to_le_bytes());
        let (epoch, predecessor) = match self.own.headers().find(|header| header.first_lsn == self.first) {
            Some(header) => (header.epoch, header.predecessor),
            None => (self.epoch_below(self.first), self.read_predecessor()?),
        };
        Ok(SegmentHeader {
            node: self.control.node,
            cluster: self.control.cluster,
            first_lsn: self.first,
            salt,
            epoch,
            predecessor,
        })
    }

    fn read_predecessor(&self) -> Result<Option<Predecessor>> {
        let Some(first_lsn) = self.own.segments()?.into_iter().rfind(|lsn| *lsn < self.first) else {
            return Ok(None);
        };
        let (mut log, mut crc) = (Log::open(&self.own, first_lsn..self.first)?, Hasher::new());
        while let Some(next) = log.next_record()? {
            crc.update(next.map_err(|gap| verdict::gap_error(&self.own, &gap))?.raw.bytes);
        }
        Ok(Some(Predecessor {
            first_lsn,
            end_lsn: self.first,
            crc: crc.finalize(),
        }))
    }

    /// The epoch of the node's last record below `lsn`.
    fn epoch_below(&self, lsn: Lsn) -> Epoch {
        let entry = self.control.history.iter().rfind(|entry| entry.first_lsn < lsn);
        entry.map(|entry| entry.epoch).unwrap_or_default()
    }
}

fn incomplete(reason: &str) -> Error {
    Error::Failed(
        Exit::Hole,
        format!("{reason}, so nothing was written; walctl restore can repair the directory"),
    )
}

/// A segment that is being written, with one frame per record.
struct Replacement {
    file: BufWriter<File>,
    salt: Salt,
    end: Lsn,
}

impl Replacement {
    fn begin(mut file: File, header: &SegmentHeader) -> io::Result<Replacement> {
        file.write_all(&header.encode_page())?;
        Ok(Replacement {
            file: BufWriter::new(file),
            salt: header.salt,
            end: header.first_lsn,
        })
    }

    /// Appends the next records of `source` below `until`. Stops at the first one that is missing or not accepted.
    fn extend(&mut self, source: &Source, until: Lsn, accepts: impl Fn(&Entry<'_>) -> bool) -> Result<()> {
        let mut log = Log::open(source, self.end..until)?;
        while self.end < until
            && let Some(next) = log.next_record()?
        {
            match next {
                Ok(entry) if entry.raw.lsn == self.end && accepts(&entry) => {
                    self.append(&entry.raw).context("writing the new segment")?
                }
                Ok(_) => break,
                // The next record's lsn shows whether the gap held records.
                Err(gap) => note!("{}: {gap}", source.path().display()),
            }
        }
        Ok(())
    }

    fn append(&mut self, record: &RawRecord<'_>) -> io::Result<()> {
        let header = FrameHeader {
            payload_bytes: u32::try_from(record.bytes.len()).expect("a record fits a frame"),
            lsn: record.lsn,
            synced: record.lsn,
            count: 1,
            is_proof: false,
        };
        let padding_bytes = record.bytes.len().next_multiple_of(8) - record.bytes.len();
        self.file.write_all(&header.encode(self.salt))?;
        self.file.write_all(record.bytes)?;
        self.file.write_all(&[0; 8][..padding_bytes])?;
        self.end = record.end();
        Ok(())
    }

    fn finish(mut self) -> io::Result<()> {
        self.file
            .write_all(&FrameHeader::proof(self.end, self.end).encode(self.salt))?;
        // Without room for another proof frame, the verdict would report the segment as truncated.
        self.file.write_all(&[0; FRAME_HEADER_BYTES])?;
        self.file.into_inner()?.sync_all()
    }
}
