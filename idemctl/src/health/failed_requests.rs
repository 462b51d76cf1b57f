//! The failed HTTP requests, whose records slide. The threshold is that of `packaging/monitoring/alerts.yml`.
//!
//! A busy service always has some, and they expire by themselves. They are therefore a notice until their memory nears its limit.

use idem_protocol::escape::unescape;
use idem_tool_client::survey::Info;

use super::Severity::{Critical, Notice, Warning};
use super::problem::{Kind, Problem, problem};
use crate::output::{counted, key_word, size};
use crate::suggest::{Commands, Rights};

pub(super) fn find(primary: &Info, commands: &Commands) -> Option<Problem> {
    of_limit(primary, commands).or_else(|| of_waiting(primary, commands))
}

fn of_waiting(primary: &Info, commands: &Commands) -> Option<Problem> {
    let count = primary
        .idem_abandoned_sliding_records
        .filter(|count| *count > 0)?;
    let cause = format!(
        "The server keeps {} in case of a retry.",
        counted(count, "failed HTTP request")
    );
    let next = "Each expires once its retries have ended. To learn whether one has taken effect, inspect it, and ask the provider.";
    let waiting = problem(Notice, Kind::FailedRequests, cause, next);
    Some(waiting.with_command(format!(
        "idemctl pending {} --abandoned",
        commands.arguments(Rights::Resolve)
    )))
}

fn of_limit(primary: &Info, commands: &Commands) -> Option<Problem> {
    let bytes = primary.idem_sliding_bytes.filter(|bytes| *bytes > 0)?;
    let limit_bytes = primary.idem_sliding_limit_bytes?;
    let (severity, consequence) = if bytes >= limit_bytes {
        (Critical, "Its new requests get 503.")
    } else if bytes.saturating_mul(3) >= limit_bytes.saturating_mul(2) {
        (Warning, "At the limit, its new requests get 503.")
    } else {
        return None;
    };
    let (route, flag) = match largest_name(primary)? {
        name if name.is_empty() => ("A route without a name".to_owned(), "--unnamed".to_owned()),
        name => (
            format!("The route {}", key_word(&name)),
            format!("--name {}", key_word(&name)),
        ),
    };
    let cause = format!(
        "Running and failed HTTP requests use {} of their limit of {}. {route} has the most, with {}. {consequence}",
        size(bytes),
        size(limit_bytes),
        size(primary.idem_sliding_largest_bytes?)
    );
    let next = "Repair that route, and resolve its failed requests. To gain time, raise maxmemory, half of which is the limit.";
    Some(
        problem(severity, Kind::FailedRequests, cause, next).with_command(format!(
            "idemctl resolve {} --prefix PREFIX {flag} --ask PROGRAM --derive NAME --dry-run",
            commands.arguments(Rights::Resolve)
        )),
    )
}

/// Both the server and [`Info`] have escaped the name.
fn largest_name(primary: &Info) -> Option<Vec<u8>> {
    let as_sent = unescape(primary.idem_sliding_largest_name.as_deref()?).ok()?;
    unescape(str::from_utf8(&as_sent).ok()?).ok()
}
