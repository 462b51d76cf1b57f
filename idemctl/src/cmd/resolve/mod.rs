//! `idemctl resolve`: completes or aborts abandoned operations, or postpones their deadlines.
//!
//! A wrong abort lets an operation run twice, and a wrong result is replayed to every retry. The decision comes from the
//! operator or from a program, and idemctl must apply it to the very attempt for which it was made.
//!
//! **The record can change before idemctl starts.** While a person asks the provider, a retry may take the key, charge, and be
//! abandoned too. A person's decision therefore names its attempts: one by `--owner`, and many by [`cutoff`]. A program of `--ask`
//! needs neither, because idemctl reads the record before it asks.
//!
//! **The record can change meanwhile.** Minutes can pass between the read and the write, and a retry may take the key. Each
//! command therefore carries the fingerprint and the owner that idemctl has read, and the server rejects it for any other
//! attempt. With `--prefix`, idemctl acts on the list of its preview, and never scans again. The same tokens make a command
//! safe to repeat after a failover. After a rejection, [`apply`] reads the key again, and reports what has become of it.
//!
//! **The worker may still run.** idemctl changes only operations whose hold has ended, unless the operator forces one key.
//!
//! **A program can answer another question than idemctl has asked.** A provider knows no charge under a key that it has never
//! seen, so the program would answer `not-done` for a charged card too. idemctl therefore does not abort in these cases:
//!
//! | the program would get | idemctl |
//! |---|---|
//! | `23` for `order:123`, with the prefix `order:1` | needs a prefix that ends with a separator, or `--stream` |
//! | another kind of operation than it was written for | handles one of the [`names`] at a time |
//! | a key or a note that a shell or an escape changes | skips it without `--binary-keys` |
//! | the hashed key of an HTTP request | rejects `not-done`, unless the program also got a derived id |
//! | an id that was derived with the wrong name | rejects `not-done` without [`evidence`] that the provider knows such ids |
//!
//! Each doubt leaves the operation pending, for the operator to decide. `--postpone` cannot cause a second run, so it needs
//! no preview.

mod action;
mod args;
mod ask;
mod batch;
mod cutoff;
mod decider;
mod evidence;
mod many;
mod names;
mod preview;
mod stream;

use std::io::IsTerminal;
use std::path::Path;

use idem_tool_client::deployment::Deployment;
use idem_tool_client::primary::Primary;

use self::action::{Action, Outcome, apply, inspect};
pub(crate) use self::args::Args;
use self::many::resolve_many;
use crate::exit::{Error, Exit, Result};
use crate::operation::{Operation, State};
use crate::output::{IDEMCTL, Output, note};
use crate::result;

pub(crate) async fn run(args: Args, out: Output) -> Result<Exit> {
    args.require_attempts()?;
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
    let bytes = args
        .completed
        .as_deref()
        .map(|path| read_input(args, path))
        .transpose()?;
    let db = args.db.unwrap_or(0);
    let mut primary = Primary::find(Deployment::new(&args.target, IDEMCTL)?).await?;
    let outcome = match inspect(&mut primary, db, key).await? {
        None => Outcome::unresolved("missing", "the key has no record; check its prefix and --db"),
        Some(now)
            if args
                .owner
                .as_ref()
                .is_some_and(|owner| owner.0 != now.record.owner) =>
        {
            Outcome::replaced(&now)
        }
        Some(operation) => {
            let action = match (bytes, args.postpone) {
                (Some(bytes), _) => Action::Complete(encode_input(args, &operation, bytes)?),
                (None, Some(ms)) => Action::Postpone { ms },
                (None, None) => Action::Abort,
            };
            match reason_to_refuse(args, &operation, &action) {
                Some(reason) => Outcome::unresolved("unchanged", reason),
                None => {
                    apply(
                        &mut primary,
                        &operation,
                        &action,
                        encryption.as_ref(),
                        args.dry_run,
                    )
                    .await?
                }
            }
        }
    };
    out.text(outcome.line(db, key, out))?;
    Ok(Exit::fine_if(outcome.is_resolved && !outcome.is_replaced()))
}

fn read_input(args: &Args, path: &Path) -> Result<Vec<u8>> {
    let bytes = result::read(path, args.raw, args.content_type.as_deref())?;
    // An empty file without a status is not JSON, so `encode_input` reports it.
    let is_checked_later = args.http_status.is_none() && path.as_os_str() != "-" && path.is_file();
    if !args.raw && !is_checked_later && result::is_missing(&bytes, args.http_status) {
        return Err(Error::new(
            "the input is empty; pass --raw to store an empty result",
        ));
    }
    Ok(bytes)
}

/// Only the record shows whether the result must be a response.
fn encode_input(args: &Args, operation: &Operation, bytes: Vec<u8>) -> Result<Vec<u8>> {
    let result = result::encode(operation.attempt(), bytes, args.response()).map_err(Error::new)?;
    // A person gets a second chance. A script may store any bytes, and gets a warning.
    if !args.raw && !result::is_readable(operation.attempt(), &result) {
        let problem = "the result is not JSON, so an executor needs another codec to read it";
        if std::io::stderr().is_terminal() {
            return Err(Error::new(format!("{problem}; quote a string, or pass --raw")));
        }
        note(problem);
    }
    Ok(result)
}

fn reason_to_refuse(args: &Args, operation: &Operation, action: &Action) -> Option<String> {
    // A repeated COMPLETE writes nothing, and its reply shows whether the result is the same.
    if operation.is_completed() && (args.dry_run || !matches!(action, Action::Complete(_))) {
        return Some("the operation is completed".to_owned());
    }
    let may_still_run = operation.state() == State::Pending && !args.force && action.changes(operation);
    may_still_run.then(|| reason_to_wait(operation))
}

fn reason_to_wait(operation: &Operation) -> String {
    let hold = operation.hold();
    if operation.is_forgotten() {
        format!(
            "the record of an earlier attempt may be lost, and its worker may still run (hold: {hold}); wait until then"
        )
    } else {
        format!("its worker may still run (hold: {hold}); pass --force if that worker has stopped")
    }
}
