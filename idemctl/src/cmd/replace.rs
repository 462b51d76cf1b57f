//! `idemctl replace`: changes the result of one completed operation.
//!
//! The only write is `SET key record XX KEEPTTL`. It keeps the deadline, and creates no key. The server runs it or refuses
//! it as a whole, so no failure can leave the key without a record. It does not read the old value, so it also replaces an
//! unreadable one.
//!
//! The operator may take minutes to answer, and meanwhile the key can expire and belong to a new attempt. idemctl therefore reads the
//! key again under WATCH, and writes only if it still has the record of the preview.

use std::path::PathBuf;

use idem_cli::parse::{self, Bytes};
use idem_client::Encryption;
use idem_client::internal::{OwnerKind, OwnerMarks, ring_mark};
use idem_client::redis::{self, RedisResult, Value};
use idem_protocol::idem::{IdemRecord, IdemState, Label, TOKEN_BYTES_MAX};
use idem_tool_client::deployment::{Deployment, Target};
use idem_tool_client::primary::{Primary, Session};
use serde::Serialize;

use crate::confirm::confirm;
use crate::description::rows_of_result;
use crate::exit::{Error, Exit, Result};
use crate::key_file::KeyFileFlag;
use crate::operation::{Attempt, Name, db_flag};
use crate::output::{IDEMCTL, Output, escaped, key_word, note, time};
use crate::result;

const HELP: &str = "\
Every later retry gets the new result. The record keeps its fingerprint and its deadline. idemctl shows both results, and \
asks before it writes. The user needs the permission +set.

Examples:
  idemctl replace 10.0.0.1:6379 order:42 --completed receipt.json
  idemctl replace 10.0.0.1:6379 order:43 --completed receipt.json --fingerprint sha256:9f86";

const AFTER_FAILED_WRITE: &str = "The key has its old result or the new one, and a second run is safe. \
    Unlike other commands, replace needs the user `editor` of correct-results.md";

/// The host in the owner of a record that has replaced an unreadable one. Its process id is 0, which no worker has.
const OWN_HOST: &str = "idemctl-replace";

#[derive(Debug, clap::Args)]
#[command(after_help = HELP)]
pub(crate) struct Args {
    /// Store the text of FILE as the result; `-` is stdin. The libraries expect JSON.
    #[arg(long, value_name = "FILE")]
    completed: PathBuf,
    /// For an HTTP request: store a response with this status, and with FILE as its body.
    #[arg(long, value_name = "STATUS")]
    http_status: Option<u16>,
    /// The Content-Type of that response.
    #[arg(long, value_name = "TYPE", requires = "http_status")]
    content_type: Option<String>,
    /// Store the exact bytes, and do not decode them as text. Also accept an empty result, or one that is not JSON.
    #[arg(long)]
    raw: bool,
    /// For a key that gets IOERR: the fingerprint, which was lost with the result. `walctl history` shows it.
    #[arg(long, value_parser = parse::bytes(), allow_hyphen_values = true)]
    fingerprint: Option<Bytes>,
    #[command(flatten)]
    key_file: KeyFileFlag,
    /// Do not ask after the preview.
    #[arg(long)]
    yes: bool,
    /// The key's database.
    #[arg(long, value_name = "N", default_value_t = 0)]
    db: u8,
    #[command(flatten)]
    target: Target,
    /// The whole key, including the prefix that the library adds.
    #[arg(value_name = "KEY", value_parser = parse::bytes(), help_heading = None::<&str>)]
    operation: Bytes,
}

/// What a key holds.
#[derive(PartialEq, Eq)]
enum Stored {
    Missing,
    Value(Vec<u8>),
    /// A completed record that gets IOERR. Only its deadline tells it from another one.
    Unreadable {
        deadline_ms: i64,
    },
}

#[derive(Serialize)]
struct Line {
    #[serde(flatten)]
    name: Name,
    outcome: &'static str,
}

pub(crate) async fn run(args: Args, out: Output) -> Result<Exit> {
    let (db, key) = (args.db, &args.operation.0[..]);
    let name = key_word(key) + &db_flag(db);
    if let Some(fingerprint) = &args.fingerprint
        && !(1..=TOKEN_BYTES_MAX).contains(&fingerprint.0.len())
    {
        return Err(Error::wrong_flag(format!(
            "--fingerprint must have 1 to {TOKEN_BYTES_MAX} bytes"
        )));
    }
    let encryption = args.key_file.read()?;
    let bytes = result::read(&args.completed, args.raw, args.content_type.as_deref())?;
    let mut primary = Primary::find(Deployment::new(&args.target, IDEMCTL)?).await?;

    let deadline_ms: i64 = primary.query(db, redis::cmd("PEXPIRETIME").arg(key)).await?;
    let stored = primary
        .retry(async |session| read(session, db, key).await)
        .await?;
    let old = completed_record(&stored).map_err(|reason| Error::unresolved(format!("{name} {reason}")))?;
    let owner = old.map_or_else(|| own_owner(&args, encryption.as_ref()), |old| old.owner.to_vec());
    let attempt = Attempt {
        key,
        fingerprint: fingerprint(old, args.fingerprint.as_ref()).map_err(Error::new)?,
        owner: &owner,
    };
    let response = args
        .http_status
        .map(|status| (status, args.content_type.as_deref()));
    let plain = result::encode_checked(attempt, bytes, response, args.raw).map_err(Error::new)?;
    let encrypted = result::encrypt(attempt, &plain, encryption.as_ref()).await;
    let encrypted =
        encrypted.map_err(|reason| Error::unresolved(format!("{name} is unchanged: {reason}")))?;
    let mut new = Vec::new();
    IdemRecord {
        state: IdemState::Completed,
        fingerprint: attempt.fingerprint,
        owner: attempt.owner,
        result: &encrypted,
        label: Label::NONE,
    }
    .encode(&mut new);

    let old_rows = rows_of_old(old, attempt, encryption.as_ref()).await;
    let new_rows = rows_of_result(&plain, attempt.is_http());
    note(preview(&name, attempt, deadline_ms, old_rows, new_rows));
    if !args.yes {
        confirm("replace the result")?;
    }
    let is_replaced = primary
        .retry(async |session| write(session, db, key, &stored, &new).await)
        .await
        .map_err(|error| error.and(AFTER_FAILED_WRITE))?;
    if !is_replaced {
        return Err(Error::unresolved(format!(
            "{name} has changed or expired since the preview, so nothing was written; inspect it"
        )));
    }
    let line = Line {
        name: Name::new(db, key),
        outcome: "replaced",
    };
    out.print(&line, format!("replaced  {name}"))?;
    Ok(Exit::Fine)
}

/// `None` for an unreadable record. The error continues a sentence about the key.
fn completed_record(stored: &Stored) -> std::result::Result<Option<IdemRecord<'_>>, &'static str> {
    match stored {
        Stored::Missing => Err("has no record; check its prefix and --db"),
        Stored::Unreadable { .. } => Ok(None),
        Stored::Value(value) => match IdemRecord::decode_stored(value) {
            Ok(record) if record.state == IdemState::Completed => Ok(Some(record)),
            Ok(_) => Err("has no result yet; `idemctl resolve` completes an abandoned operation"),
            Err(_) => Err("is not an IDEM record; check its prefix and --db"),
        },
    }
}

fn fingerprint<'a>(
    old: Option<IdemRecord<'a>>,
    given: Option<&'a Bytes>,
) -> std::result::Result<&'a [u8], String> {
    match (old, given) {
        (None, None) => Err(
            "the record is unreadable, including its fingerprint; pass --fingerprint, from `walctl history` or the application".to_owned(),
        ),
        (None, Some(given)) => Ok(&given.0),
        (Some(old), None) => Ok(old.fingerprint),
        // A second run may correct the fingerprint that the operator has typed.
        (Some(old), Some(given)) if old.fingerprint == given.0 || is_own_owner(old.owner) => Ok(&given.0),
        (Some(old), Some(_)) => Err(format!(
            "the record has the fingerprint {}, which stays; omit --fingerprint",
            escaped(old.fingerprint)
        )),
    }
}

/// The marks of an unreadable record's owner are lost too, so the flags must tell the form of its result.
fn own_owner(args: &Args, encryption: Option<&Encryption>) -> Vec<u8> {
    let ring = encryption.map(ring_mark);
    let marks = OwnerMarks {
        ring: ring.as_deref(),
        kind: args.http_status.map_or(OwnerKind::Plain, |_| OwnerKind::Http),
        is_repeatable: false,
    };
    // The record is completed, so no attempt needs a random token.
    marks.owner(&[b'0'; 32], OWN_HOST.as_bytes(), 0)
}

fn is_own_owner(owner: &[u8]) -> bool {
    owner.ends_with(format!("@{OWN_HOST}:0").as_bytes())
}

type Rows = Vec<(&'static str, String)>;

async fn rows_of_old(
    old: Option<IdemRecord<'_>>,
    attempt: Attempt<'_>,
    encryption: Option<&Encryption>,
) -> Rows {
    let result = match (old, encryption) {
        (None, _) => Err(
            "unreadable, so check yourself whether the worker needs --http-status or --encryption-key-file"
                .to_owned(),
        ),
        (Some(old), None) => Ok(old.result.to_vec()),
        (Some(old), Some(encryption)) => encryption
            .decrypt(attempt.key, old.fingerprint, old.result.to_vec())
            .await
            .map_err(|error| error.to_string()),
    };
    match result {
        Ok(result) => rows_of_result(&result, attempt.is_http()),
        Err(reason) => vec![("result", format!("({reason})"))],
    }
}

fn preview(name: &str, attempt: Attempt<'_>, deadline_ms: i64, old: Rows, new: Rows) -> String {
    let deadline = u64::try_from(deadline_ms).map_or("none".to_owned(), time);
    let mut lines = vec![
        format!("the record of {name}"),
        format!("fingerprint  {}", escaped(attempt.fingerprint)),
        format!("deadline     {deadline}"),
    ];
    for (age, rows) in [("old", old), ("new", new)] {
        lines.extend(
            rows.iter()
                .map(|(name, value)| format!("{age} {name:7}  {value}")),
        );
    }
    lines.join("\n  ")
}

async fn read(session: &mut Session, db: u8, key: &[u8]) -> RedisResult<Stored> {
    match session
        .query::<Option<Vec<u8>>>(db, redis::cmd("GET").arg(key))
        .await
    {
        Ok(value) => Ok(value.map_or(Stored::Missing, Stored::Value)),
        // If the server cannot even tell whether the key exists, this command gets IOERR too.
        Err(error) if error.code() == Some("IOERR") => Ok(Stored::Unreadable {
            deadline_ms: session.query(db, redis::cmd("PEXPIRETIME").arg(key)).await?,
        }),
        Err(error) => Err(error),
    }
}

/// Returns false if the key has neither `expected` nor `new`.
async fn write(
    session: &mut Session,
    db: u8,
    key: &[u8],
    expected: &Stored,
    new: &[u8],
) -> RedisResult<bool> {
    session.query::<()>(db, redis::cmd("WATCH").arg(key)).await?;
    let stored = read(session, db, key).await?;
    if stored != *expected {
        // The reply to an earlier attempt may have been lost.
        return Ok(matches!(stored, Stored::Value(value) if value == new));
    }
    // In a pipeline, SET would run unguarded after a refused MULTI.
    session.query::<()>(db, &redis::cmd("MULTI")).await?;
    session
        .query::<()>(db, redis::cmd("SET").arg((key, new, "XX", "KEEPTTL")))
        .await?;
    let replies: Value = session.query(db, &redis::cmd("EXEC")).await?;
    Ok(replies.extract_error()? == Value::Array(vec![Value::Okay]))
}
