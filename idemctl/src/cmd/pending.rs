//! `idemctl pending`: lists unfinished operations.

use idem_cli::parse::{self, Bytes};
use idem_tool_client::deployment::{Deployment, Target};
use idem_tool_client::primary::Primary;

use crate::exit::{Exit, Result};
use crate::operation::{Operation, db_flag};
use crate::output::{IDEMCTL, Output, counted, duration, key_word, note, table, to_json, word};
use crate::scan::{Query, scan};

const HELP: &str = "\
Operations without the option KEEP come first, because they can run again at their deadline. The others follow, oldest first, \
and do not expire until they are resolved. HTTP requests come last if they expire once their retries have ended.

The columns NAME and NOTE appear if an operation has a name or a note.

The remark \"record may be lost\" means that the server has no record of an earlier attempt, but cannot rule one out, because \
the operation is older than the horizon or than nine tenths of its retention.

WORKER is the host and the process that have begun the attempt, if a client library has done so. That process may still run. \
A record that may be lost has no known worker.

The list has only the keys that the user may read. Keys are quoted where needed, so that you can paste them into `idemctl \
inspect`.

Examples:
  idemctl pending 10.0.0.1:6379 --abandoned
  idemctl pending 10.0.0.1:6379 --prefix payments: --json";

#[derive(Debug, clap::Args)]
#[command(after_help = HELP)]
pub(crate) struct Args {
    /// Only operations whose hold has ended.
    #[arg(long)]
    abandoned: bool,
    /// Only keys with this prefix.
    #[arg(long, value_parser = parse::bytes(), allow_hyphen_values = true)]
    prefix: Option<Bytes>,
    /// Only this database, instead of all.
    #[arg(long, value_name = "N")]
    db: Option<u8>,
    /// Print at most this many operations. With more, the exit code is 2.
    #[arg(long, value_name = "N", default_value_t = 1_000_000)]
    limit: usize,
    #[command(flatten)]
    target: Target,
}

pub(crate) async fn run(args: Args, out: Output) -> Result<Exit> {
    let query = Query {
        db: args.db,
        prefix: args.prefix.as_ref().map_or(&[], |prefix| &prefix.0),
        only_abandoned: args.abandoned,
        name: None,
        ages_ms: None,
        limit: args.limit,
    };
    let found = scan(
        &mut Primary::find(Deployment::new(&args.target, IDEMCTL)?).await?,
        &query,
    )
    .await?;
    if out.is_json {
        out.lines(
            found
                .operations
                .iter()
                .map(|operation| to_json(&operation.fields())),
        )?;
    } else if !found.operations.is_empty() {
        print_table(&found.operations, out)?;
    }
    let total = counted(
        found.total,
        if args.abandoned {
            "abandoned operation"
        } else {
            "unfinished operation"
        },
    );
    if !found.is_complete() {
        note(format!("{total}; the list ends at --limit {}", args.limit));
    } else if !out.is_json {
        note(total);
    }
    found.check_gap()?;
    Ok(Exit::fine_if(found.is_complete()))
}

fn print_table(operations: &[Operation], out: Output) -> Result<()> {
    let has_labels = operations.iter().any(|operation| !operation.label.is_empty());
    // A table does not show empty columns at its end.
    let ([name, note], absent) = match has_labels {
        true => (["NAME", "NOTE"], "-"),
        false => (["", ""], ""),
    };
    let rows = operations.iter().map(|operation| {
        let [name, note] = operation
            .label
            .words()
            .map(|word| word.unwrap_or(absent.to_owned()));
        [
            key_word(&operation.key) + &db_flag(operation.db),
            state_in_words(operation),
            operation.hold(),
            operation
                .age_ms()
                .map_or("-".to_owned(), |ms| format!("{} ago", duration(ms))),
            expiry_in_words(operation),
            // An owner in this list would invite the operator to fetch it after the provider's answer.
            operation
                .worker()
                .map_or("-".to_owned(), |worker| worker.to_string()),
            name,
            note,
        ]
    });
    let header = [
        "KEY",
        "STATE",
        "HOLD",
        "CREATED",
        "EXPIRES IN",
        "WORKER",
        name,
        note,
    ];
    out.lines(table(header, rows))
}

fn expiry_in_words(operation: &Operation) -> String {
    if operation.is_kept() {
        "never".to_owned()
    } else if operation.is_sliding() {
        format!("{} without a retry", duration(operation.ttl_ms()))
    } else {
        duration(operation.ttl_ms())
    }
}

/// The state for the list, such as `abandoned request`.
fn state_in_words(operation: &Operation) -> String {
    let kind = if operation.is_http() { " request" } else { "" };
    let doubt = if operation.is_forgotten() {
        ", record may be lost"
    } else {
        ""
    };
    word(operation.state()) + kind + doubt
}
