//! `--upload`: a thread that copies the backup to a bucket at an interval.
//!
//! The thread shares nothing with the link, so no failure of the bucket can delay or end the backup. It also continues while
//! the nodes are down, which is when the last records matter most.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use idem_cli::text::now_ms;
use idem_replica::BACKUP_MARKER;
use idem_wal::control::CONTROL_NAME;

use crate::bucket::Uploader;
use crate::read::marker;
use crate::terminal::exit::Result;
use crate::terminal::output::note;
use crate::terminal::parse;

const RETRY_AFTER_MAX: Duration = Duration::from_secs(30);
const START_POLL: Duration = Duration::from_millis(100);

#[derive(Debug, clap::Args)]
#[group(skip)]
pub(super) struct UploadArgs {
    /// Also keep copies of DIR in object storage: s3://BUCKET/PATH, gs://BUCKET/PATH or az://CONTAINER/PATH.
    #[arg(long, value_name = "URL")]
    upload: Option<String>,
    /// The time between two uploads. After the loss of DIR, a restore is missing the records since the last one.
    #[arg(long, value_name = "DURATION", value_parser = interval_ms, default_value = "5m", requires = "upload")]
    upload_every: u64,
    /// Keep each copy for at least this long. The last copy always stays.
    #[arg(long, value_name = "DURATION", value_parser = parse::duration_ms, default_value = "7d", requires = "upload")]
    upload_keep: u64,
}

fn interval_ms(text: &str) -> Result<u64, String> {
    match parse::duration_ms(text)? {
        0 => Err("expected a duration of at least 1ms, such as 5m".to_owned()),
        interval_ms => Ok(interval_ms),
    }
}

impl UploadArgs {
    pub(super) fn is_set(&self) -> bool {
        self.upload.is_some()
    }

    /// `None` without `--upload`.
    pub(super) fn uploader(&self) -> Result<Option<Uploader>> {
        let uploader = self
            .upload
            .as_deref()
            .map(|url| Uploader::new(url, self.upload_keep));
        uploader.transpose()
    }
}

/// The state of the thread.
#[derive(Clone)]
pub(super) struct Uploads {
    pub(super) interval: Duration,
    /// The Unix time at which the newest complete copy was up to date.
    current_at_ms: Arc<AtomicU64>,
}

impl Uploads {
    pub(super) fn begin(args: &UploadArgs, uploader: Uploader, dir: &Path) -> Uploads {
        let uploads = Uploads {
            interval: Duration::from_millis(args.upload_every),
            current_at_ms: Arc::new(AtomicU64::new(marker::UNKNOWN)),
        };
        let shared = uploads.clone();
        let dir = dir.to_owned();
        std::thread::spawn(move || shared.run(uploader, dir));
        uploads
    }

    /// `None` before the first complete copy of this process.
    pub(super) fn age(&self) -> Option<Duration> {
        let current_at_ms = self.current_at_ms.load(Ordering::Relaxed);
        (current_at_ms != marker::UNKNOWN).then(|| Duration::from_millis(now_ms().abs_diff(current_at_ms)))
    }

    fn run(&self, mut uploader: Uploader, dir: PathBuf) -> ! {
        self.wait_for_backup(&dir);
        loop {
            let began = Instant::now();
            let pause = match uploader.upload(&dir) {
                Ok(current_at_ms) => {
                    self.current_at_ms.store(current_at_ms, Ordering::Relaxed);
                    self.interval.saturating_sub(began.elapsed())
                }
                Err(error) => {
                    note!("the upload has failed, and will be retried: {error}");
                    self.interval.min(RETRY_AFTER_MAX)
                }
            };
            std::thread::sleep(pause);
        }
    }

    /// Waits for the first copy, and for up to one interval until the backup has heard from its primary.
    fn wait_for_backup(&self, dir: &Path) {
        let began = Instant::now();
        let began_ms = now_ms();
        let is_current =
            || marker::modified_ms(&dir.join(BACKUP_MARKER)).is_ok_and(|at_ms| at_ms >= began_ms);
        while !(dir.join(CONTROL_NAME).exists() && (is_current() || began.elapsed() >= self.interval)) {
            std::thread::sleep(START_POLL);
        }
    }
}
