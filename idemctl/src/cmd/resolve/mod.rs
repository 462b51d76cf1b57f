//! `idemctl resolve`: completes, aborts or keeps abandoned operations.

mod action;
mod ask;
mod result;

use std::collections::BTreeMap;
use std::io::IsTerminal;
use std::path::PathBuf;

use clap::ArgGroup;
use futures_util::StreamExt;
use idem_cli::parse::{self, Bytes};
use idem_client::RETENTION_CEILING;

use self::action::{Action, Outcome, apply, inspect};
use self::ask::Program;
use crate::deployment::{Deployment, Target};
use crate::exit::{Error, Exit, Result};
use crate::key_file::KeyFileFlag;
use crate::operation::State;
use crate::output::{Output, counted, key_word, note};
use crate::primary::Primary;
use crate::scan::{Query, scan};

const USAGE: &str = "\
idemctl resolve <ADDR> <KEY> <--completed <FILE>|--abort|--keep <DURATION>> [OPTIONS]
       idemctl resolve <ADDR> --prefix <PREFIX> <--ask <PROGRAM>|--keep <DURATION>> [OPTIONS]";

const HELP: &str = "\
Ask the other system first whether the work took effect. A stored result is final. An abort does not stop the old \
worker, so abort only if that worker can no longer act, or if the provider deduplicates by key.

PROGRAM runs once per abandoned operation, eight at a time. IDEM_KEY has the whole key, and IDEM_DB its \
database. stdin has the key without --prefix. For a key of the gateway, IDEM_OPERATION has the header Idempotency-Operation. It exits with 0 \
within 30 seconds, and its first line decides:
  done                       complete; the bytes after this line are the result
  done STATUS [CONTENT-TYPE] the same for an HTTP key; the bytes are the body
  not-done                   abort
  anything else              leave the operation pending

Examples:
  idemctl resolve 10.0.0.1:6379 order:42 --completed receipt.json
  idemctl resolve 10.0.0.1:6379 order:43 --abort
  idemctl resolve 10.0.0.1:6379 --prefix order: --ask ./ask-provider --dry-run
  idemctl resolve 10.0.0.1:6379 --prefix order: --keep 1d";

const PROGRAMS_AT_ONCE: usize = 8;
/// One run handles this many operations, to bound the memory.
const OPERATIONS_MAX: usize = 1_000_000;

#[derive(Debug, clap::Args)]
#[command(after_help = HELP, override_usage = USAGE)]
#[command(group(ArgGroup::new("which").required(true).args(["operation", "prefix"])))]
#[command(group(ArgGroup::new("action").required(true).args(["completed", "abort", "keep", "ask"])))]
pub(crate) struct Args {
    /// Store the bytes of FILE as the result; `-` is stdin. The executors expect JSON.
    #[arg(long, value_name = "FILE", conflicts_with = "prefix")]
    completed: Option<PathBuf>,
    /// For an HTTP key: store a response with this status, and with FILE as its body.
    #[arg(long, value_name = "STATUS", conflicts_with_all = ["abort", "keep", "ask"])]
    http_status: Option<u16>,
    /// The Content-Type of that response.
    #[arg(long, value_name = "TYPE", requires = "http_status")]
    content_type: Option<String>,
    /// Free the key, so that a retry runs the operation.
    #[arg(long, conflicts_with = "prefix")]
    abort: bool,
    /// Keep the operation for at least this long from now, such as 12h or 3d; at most the server's idem-max-ttl-ms.
    #[arg(long, value_name = "DURATION", value_parser = keep_ms)]
    keep: Option<u64>,
    /// Act on KEY although it has no hold, or its hold has not ended.
    #[arg(long, conflicts_with = "prefix")]
    force: bool,
    /// Act on all abandoned operations with this prefix. It is not a pattern.
    #[arg(long, value_parser = parse::bytes(), allow_hyphen_values = true)]
    prefix: Option<Bytes>,
    /// Ask this program about each operation.
    #[arg(long, value_name = "PROGRAM", conflicts_with = "operation")]
    ask: Option<PathBuf>,
    /// Accept an empty result, or one that is not JSON.
    #[arg(long)]
    raw: bool,
    /// Also ask about keys that a shell would change, and about long keys. The program must read stdin exactly.
    #[arg(long, conflicts_with_all = ["completed", "abort", "keep"])]
    binary_keys: bool,
    /// Also ask about steps and resumable operations. A step's key ends with `#` and its name. `done` for an operation skips
    /// its remaining steps.
    #[arg(long, conflicts_with_all = ["completed", "abort", "keep"])]
    steps: bool,
    #[command(flatten)]
    key_file: KeyFileFlag,
    /// Print what would happen, and change nothing.
    #[arg(long)]
    dry_run: bool,
    /// The database. The default is 0 for KEY, and all for --prefix.
    #[arg(long, value_name = "N")]
    db: Option<u8>,
    #[command(flatten)]
    target: Target,
    /// The whole key, including the executor's prefix.
    #[arg(value_name = "KEY", value_parser = parse::bytes(), help_heading = None::<&str>)]
    operation: Option<Bytes>,
}

fn keep_ms(text: &str) -> std::result::Result<u64, &'static str> {
    let is_valid = |ms: &u64| (1..=RETENTION_CEILING.as_millis()).contains(&u128::from(*ms));
    parse::duration_ms(text)
        .ok()
        .filter(is_valid)
        .ok_or("expected a duration of 1ms to 90d, such as 12h or 3d")
}

pub(crate) async fn run(args: Args, out: Output) -> Result<Exit> {
    match (&args.operation, &args.prefix) {
        (Some(key), _) => resolve_one(&args, &key.0, out).await,
        (None, prefix) => {
            resolve_all(
                &args,
                &prefix.as_ref().expect("clap requires one of the two").0,
                out,
            )
            .await
        }
    }
}

async fn resolve_one(args: &Args, key: &[u8], out: Output) -> Result<Exit> {
    let encryption = args.key_file.read()?;
    let action = match (&args.completed, args.keep) {
        (Some(path), _) => {
            let response = args
                .http_status
                .map(|status| (status, args.content_type.as_deref()));
            let bytes = result::read(path)?;
            // An empty file without a status is not JSON, so the next check reports it.
            let is_checked_below = args.http_status.is_none() && path.as_os_str() != "-" && path.is_file();
            if !args.raw && !is_checked_below && result::is_missing(&bytes, args.http_status) {
                return Err(Error::new(
                    "the input is empty; pass --raw to store an empty result",
                ));
            }
            let result = result::encode(key, bytes, response).map_err(Error::new)?;
            // A person gets a second chance. A script may store any bytes, and gets a warning.
            if !args.raw && !result::is_readable(key, &result) {
                let problem = "the result is not JSON, so an executor needs another codec to read it";
                if std::io::stderr().is_terminal() {
                    return Err(Error::new(format!("{problem}; quote a string, or pass --raw")));
                }
                note(problem);
            }
            Action::Complete(result)
        }
        (None, Some(ms)) => Action::Keep { ms },
        (None, None) => Action::Abort,
    };
    let (db, mut primary) = (
        args.db.unwrap_or(0),
        Primary::find(Deployment::new(&args.target)?).await?,
    );
    let outcome = match inspect(&mut primary, db, key).await? {
        None => Outcome::unresolved("missing", "the key has no record; check its prefix and --db"),
        // A repeated COMPLETE writes nothing, and its reply shows whether the result is the same.
        Some(operation)
            if operation.is_completed() && (args.dry_run || !matches!(action, Action::Complete(_))) =>
        {
            Outcome::unresolved("unchanged", "the operation is completed")
        }
        Some(operation) if operation.state() == State::Pending && !args.force => Outcome::unresolved(
            "unchanged",
            format!(
                "its worker may still run (hold: {}); pass --force if that worker has stopped",
                operation.hold()
            ),
        ),
        Some(operation) => {
            apply(
                &mut primary,
                &operation,
                &action,
                encryption.as_ref(),
                args.dry_run,
            )
            .await?
        }
    };
    outcome.print(db, key, out)?;
    Ok(Exit::fine_if(outcome.is_resolved))
}

async fn resolve_all(args: &Args, prefix: &[u8], out: Output) -> Result<Exit> {
    // With the prefix `order:1`, stdin would have `23`, and the answer for that order would abort `order:123`.
    if args.ask.is_some()
        && prefix
            .last()
            .is_some_and(|byte| byte.is_ascii_alphanumeric() || !byte.is_ascii())
    {
        return Err(Error::new(
            "with --ask, --prefix must be empty or end with an ASCII separator, such as `order:`",
        ));
    }
    let encryption = args.key_file.read()?;
    let mut primary = Primary::find(Deployment::new(&args.target)?).await?;
    let query = Query {
        db: args.db,
        prefix,
        only_abandoned: true,
        limit: OPERATIONS_MAX,
    };
    let found = scan(&mut primary, &query).await?;
    if found.total == 0 && !prefix.is_empty() {
        let others = scan(
            &mut primary,
            &Query {
                prefix: b"",
                limit: 1,
                ..query
            },
        )
        .await?;
        if let Some(other) = others.operations.first() {
            let (count, example) = (counted(others.total, "abandoned operation"), key_word(&other.key));
            note(format!(
                "--prefix is not a pattern, and it excludes {count}, such as {example}"
            ));
        }
    }
    let program = args.ask.as_deref().map(|path| Program {
        path,
        prefix_bytes: prefix.len(),
        accepts_raw: args.raw,
        reads_binary_keys: args.binary_keys,
        knows_steps: args.steps,
    });
    let decide = async |operation| match (&program, args.keep) {
        (Some(program), _) => (operation, program.ask(operation).await),
        (None, ms) => (
            operation,
            Ok(Ok(Action::Keep {
                ms: ms.expect("clap requires an action"),
            })),
        ),
    };
    let mut decisions = futures_util::stream::iter(&found.operations)
        .map(decide)
        .buffer_unordered(PROGRAMS_AT_ONCE);
    let (mut counts, mut unresolved) = (BTreeMap::<_, u64>::new(), found.total);
    while let Some((operation, decision)) = decisions.next().await {
        let outcome = match decision? {
            Ok(action) => {
                apply(
                    &mut primary,
                    operation,
                    &action,
                    encryption.as_ref(),
                    args.dry_run,
                )
                .await?
            }
            Err(reason) => Outcome::unresolved("unknown", reason),
        };
        outcome.print(operation.db, &operation.key, out)?;
        *counts.entry(outcome.outcome).or_default() += 1;
        unresolved -= u64::from(outcome.is_resolved);
    }
    let counts: String = counts
        .iter()
        .map(|(outcome, count)| format!(", {count} {outcome}"))
        .collect();
    let rest = if found.is_complete() {
        ""
    } else {
        "; run the command again for the rest"
    };
    note(format!(
        "{} with this prefix{counts}{rest}",
        counted(found.total, "abandoned operation")
    ));
    found.check_gap()?;
    Ok(Exit::fine_if(unresolved == 0))
}
