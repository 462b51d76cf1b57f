//! `idemctl resolve`: completes, aborts or keeps abandoned operations.

mod action;
mod args;
mod ask;
mod batch;
mod decider;
mod many;
mod preview;
mod result;
mod stream;

use std::io::IsTerminal;

use self::action::{Action, Outcome, apply, inspect};
pub(crate) use self::args::Args;
use self::many::resolve_many;
use crate::deployment::Deployment;
use crate::exit::{Error, Exit, Result};
use crate::operation::{Operation, State};
use crate::output::{Output, note};
use crate::primary::Primary;

pub(crate) async fn run(args: Args, out: Output) -> Result<Exit> {
    match (&args.operation, &args.prefix) {
        (Some(key), _) => resolve_one(&args, &key.0, out).await,
        (None, prefix) => {
            resolve_many(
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
            let bytes = result::read(path)?;
            // An empty file without a status is not JSON, so the next check reports it.
            let is_checked_below = args.http_status.is_none() && path.as_os_str() != "-" && path.is_file();
            if !args.raw && !is_checked_below && result::is_missing(&bytes, args.http_status) {
                return Err(Error::new(
                    "the input is empty; pass --raw to store an empty result",
                ));
            }
            let result = result::encode(key, bytes, args.response()).map_err(Error::new)?;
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
        Some(operation)
            if operation.state() == State::Pending && !args.force && action.changes(&operation) =>
        {
            Outcome::unresolved("unchanged", reason_to_wait(&operation))
        }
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
    out.text(outcome.line(db, key, out))?;
    Ok(Exit::fine_if(outcome.is_resolved))
}

fn reason_to_wait(operation: &Operation) -> String {
    let hold = operation.hold();
    if operation.is_forgotten() {
        format!("a worker that the server has forgotten may still run (hold: {hold}); wait until then")
    } else {
        format!("its worker may still run (hold: {hold}); pass --force if that worker has stopped")
    }
}
