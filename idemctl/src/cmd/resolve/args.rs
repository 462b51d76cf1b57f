//! The arguments of `idemctl resolve`.

use std::ops::RangeInclusive;
use std::path::PathBuf;

use clap::ArgGroup;
use idem_cli::parse::{self, Bytes};
use idem_client::RETENTION_CEILING;
use idem_tool_client::deployment::Target;

use super::cutoff;
use crate::exit::{Error, Result};
use crate::key_file::KeyFileFlag;
use crate::operation::derive_name;

const USAGE: &str = "\
idemctl resolve <ADDR> <KEY> --owner <OWNER> <--completed <FILE>|--abort> [OPTIONS]
       idemctl resolve <ADDR> --prefix <PREFIX> --abandoned-before <TIME> <--completed <FILE>|--abort> [OPTIONS]
       idemctl resolve <ADDR> --prefix <PREFIX> [--name <NAME>|--unnamed] --ask <PROGRAM> [OPTIONS]
       idemctl resolve <ADDR> <KEY|--prefix <PREFIX>> --postpone <DURATION> [OPTIONS]";

const HELP: &str = "\
Before you resolve an operation, ask the system that its work has called, such as the bank, whether the work took effect. \
If it did, store its result with --completed. If it did not, --abort lets the next retry run. A stored result is final. An abort does not stop the old \
worker, so abort only if that worker can no longer act, or if the provider deduplicates by key.

A retry can begin a newer attempt while you ask, and the answer does not cover that attempt. So run `idemctl inspect` first, \
which prints the command with --owner, and ask afterwards. For --prefix, note the time before you ask, and pass it as --abandoned-before.

With --prefix, idemctl shows a preview and asks before it completes or aborts anything. It prints one line per operation.

--ask handles one kind of operation at a time. Unless all selected operations have the same name, choose one with --name, or \
pass --unnamed for those without a name.

PROGRAM runs once per abandoned operation, eight at a time, and at most --rate times a second. IDEM_KEY has the whole key, and IDEM_DB its \
database. stdin has the key without --prefix. For an HTTP request, IDEM_HASHED is 1, because its key contains a hash and tells a \
provider nothing. IDEM_OPERATION has the id of --derive, or the gateway's header Idempotency-Operation. IDEM_NAME has the \
operation's name, and IDEM_NOTE the application's text from its note. PROGRAM exits with 0 \
within 30 seconds, and its first line decides:
  done                       complete; the output after this line is the result
  done STATUS [CONTENT-TYPE] the same for an HTTP request; that output is the body
  not-done                   abort
  anything else              leave the operation pending

A provider knows no id of a wrong --derive. With that flag, `not-done` therefore aborts only once PROGRAM has answered `done` for \
another operation of the same run.

With --stream, PROGRAM runs once. It reads one line of JSON per operation, with key, db, hashed, operation, created_ms, \
forgotten, name and note. Within 30 seconds, it prints and flushes one line that repeats the key:
  {\"key\": KEY, \"answer\": \"done\", \"result\": TEXT}    an HTTP request also has status, and may have content_type
  {\"key\": KEY, \"answer\": \"not-done\"}
  {\"key\": KEY, \"answer\": \"unknown\"}

Examples:
  idemctl resolve 10.0.0.1:6379 order:42 --owner 7c4a8d09 --completed receipt.json
  idemctl resolve 10.0.0.1:6379 order:43 --owner 46fa0c38 --abort
  idemctl resolve 10.0.0.1:6379 --prefix order: --name charge --ask ./ask-provider --dry-run
  idemctl resolve 10.0.0.1:6379 --prefix order: --abandoned-before 2026-01-31T14:00:00Z --abort";

#[derive(Debug, clap::Args)]
#[command(after_help = HELP, override_usage = USAGE)]
#[command(group(ArgGroup::new("which").required(true).args(["operation", "prefix"])))]
#[command(group(ArgGroup::new("action").required(true).args(["completed", "abort", "postpone", "ask"])))]
pub(crate) struct Args {
    /// The attempt that the decision is about, as `idemctl inspect` has shown it before you asked the provider. If the key has
    /// another owner, nothing changes, even with --force.
    #[arg(long, value_parser = parse::bytes(), allow_hyphen_values = true, conflicts_with = "prefix")]
    pub(super) owner: Option<Bytes>,
    /// Store the text of FILE as the result; `-` is stdin. The libraries expect JSON.
    #[arg(long, value_name = "FILE")]
    pub(super) completed: Option<PathBuf>,
    /// For an HTTP request: store a response with this status, and with FILE as its body.
    #[arg(long, value_name = "STATUS", conflicts_with_all = ["abort", "postpone", "ask"])]
    pub(super) http_status: Option<u16>,
    /// The Content-Type of that response.
    #[arg(long, value_name = "TYPE", requires = "http_status")]
    pub(super) content_type: Option<String>,
    /// Free the key, so that a retry runs the operation.
    #[arg(long)]
    pub(super) abort: bool,
    /// Postpone the deadline of an operation without KEEP to at least this long from now, such as 12h or 3d; at most the
    /// server's idem-max-ttl-ms.
    #[arg(long, value_name = "DURATION", value_parser = postpone_ms)]
    pub(super) postpone: Option<u64>,
    /// Act on KEY although it has no hold, or its hold has not ended.
    #[arg(long, conflicts_with = "prefix")]
    pub(super) force: bool,
    /// Act on all abandoned operations with this prefix. It is not a pattern.
    #[arg(long, value_parser = parse::bytes(), allow_hyphen_values = true)]
    pub(super) prefix: Option<Bytes>,
    /// Only operations with this name, as `idemctl pending` shows it.
    #[arg(long, value_parser = parse::bytes(), allow_hyphen_values = true, conflicts_with = "operation")]
    name: Option<Bytes>,
    /// Only operations without a name.
    #[arg(long, conflicts_with_all = ["operation", "name"])]
    unnamed: bool,
    /// Only operations whose hold ended before this time, in RFC 3339 with an offset or in Unix milliseconds. It must be
    /// before you asked the provider.
    #[arg(long, value_name = "TIME", value_parser = cutoff::parse, conflicts_with = "operation")]
    pub(super) abandoned_before: Option<u64>,
    /// Only operations that were created at least this long ago. It excludes those without KEEP, whose age is unknown.
    #[arg(long, value_name = "DURATION", value_parser = parse::duration_ms, conflicts_with = "operation")]
    older_than: Option<u64>,
    /// Only operations that were created at most this long ago. It also excludes those without KEEP.
    #[arg(long, value_name = "DURATION", value_parser = parse::duration_ms, conflicts_with = "operation")]
    newer_than: Option<u64>,
    /// Ask this program about each operation.
    #[arg(long, value_name = "PROGRAM", conflicts_with = "operation")]
    pub(super) ask: Option<PathBuf>,
    /// Give PROGRAM the id that the work got from `derive(NAME)`. Without it, PROGRAM cannot abort an HTTP request,
    /// except one of the gateway.
    #[arg(long, value_name = "NAME", value_parser = derive_name, conflicts_with_all = ["completed", "abort", "postpone"])]
    pub(super) derive: Option<String>,
    /// Start PROGRAM once, and exchange one line of JSON per operation.
    #[arg(long, conflicts_with_all = ["completed", "abort", "postpone"])]
    pub(super) stream: bool,
    /// Ask PROGRAM about at most this many operations per second, 1 to 1000000. Stay well below the provider's limit,
    /// because your workers share it.
    #[arg(long, value_name = "N", default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    #[arg(conflicts_with_all = ["completed", "abort", "postpone"])]
    pub(super) rate: u32,
    /// Store the exact bytes, and do not decode them as text. Also accept an empty result, or one that is not JSON.
    #[arg(long)]
    pub(super) raw: bool,
    /// Also ask about keys that a shell would change, about long keys, and about notes that idemctl escapes. The program must
    /// read stdin exactly. With --stream: also about keys that idemctl escapes.
    #[arg(long, conflicts_with_all = ["completed", "abort", "postpone"])]
    pub(super) binary_keys: bool,
    #[command(flatten)]
    pub(super) key_file: KeyFileFlag,
    /// With --prefix, do not ask after the preview.
    #[arg(long)]
    pub(super) yes: bool,
    /// Print what would happen, and change nothing. With --prefix, stop after the preview, but still ask PROGRAM.
    #[arg(long)]
    pub(super) dry_run: bool,
    /// The database. The default is 0 for KEY, and all for --prefix.
    #[arg(long, value_name = "N")]
    pub(super) db: Option<u8>,
    #[command(flatten)]
    pub(super) target: Target,
    /// The whole key, including the prefix that the library adds.
    #[arg(value_name = "KEY", value_parser = parse::bytes(), help_heading = None::<&str>)]
    pub(super) operation: Option<Bytes>,
}

fn postpone_ms(text: &str) -> std::result::Result<u64, &'static str> {
    let is_valid = |ms: &u64| (1..=RETENTION_CEILING.as_millis()).contains(&u128::from(*ms));
    parse::duration_ms(text)
        .ok()
        .filter(is_valid)
        .ok_or("expected a duration of 1ms to 90d, such as 12h or 3d")
}

impl Args {
    /// Fails if a person's decision does not name its attempts. The error suggests no value, because a value from now
    /// could name an attempt that the provider's answer has missed.
    pub(super) fn require_attempts(&self) -> Result<()> {
        let is_decision = self.abort || self.completed.is_some();
        if !is_decision || self.owner.is_some() || self.abandoned_before.is_some() {
            return Ok(());
        }
        Err(Error::wrong_flag(match self.prefix {
            None => {
                "--completed and --abort need --owner, because a newer attempt may have the key by now. Inspect the key first, and then ask the provider, even if you have asked before"
            }
            Some(_) => {
                "with --prefix, --completed and --abort need --abandoned-before, because the provider's answer does not cover later attempts. Give a time before you asked the provider"
            }
        }))
    }

    /// The status and the content type for `--completed`.
    pub(super) fn response(&self) -> Option<(u16, Option<&str>)> {
        self.http_status
            .map(|status| (status, self.content_type.as_deref()))
    }

    /// The name to select, which is empty for `--unnamed`. `None` without either flag.
    pub(super) fn name(&self) -> Result<Option<&[u8]>> {
        match &self.name {
            // A script's unset variable must not select other operations.
            Some(name) if name.0.is_empty() => Err(Error::wrong_flag(
                "--name must not be empty; pass --unnamed for the operations without a name",
            )),
            Some(name) => Ok(Some(&name.0)),
            None => Ok(self.unnamed.then_some(&[])),
        }
    }

    /// `None` without `--older-than` and `--newer-than`.
    pub(super) fn ages_ms(&self) -> Result<Option<RangeInclusive<u64>>> {
        match (self.older_than, self.newer_than) {
            (None, None) => Ok(None),
            (Some(min_ms), Some(max_ms)) if min_ms >= max_ms => Err(Error::wrong_flag(
                "--older-than must be less than --newer-than, such as --older-than 1h --newer-than 3h",
            )),
            (min_ms, max_ms) => Ok(Some(min_ms.unwrap_or(0)..=max_ms.unwrap_or(u64::MAX))),
        }
    }
}
