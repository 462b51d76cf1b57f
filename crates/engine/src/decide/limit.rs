//! `LIMIT key max window_ms [SLIDING | TOKENS [COST n]] [WITHRETRY]`.
//!
//! [`limit::call`] implements the rate limiters. An allowed call logs the whole counter with its deadline. A refused
//! call logs nothing, but its reply still waits for the earlier calls that it reveals.

use idem_protocol::Deadline;
use idem_protocol::command::args::{is, parse_i64};
use idem_protocol::command::errors::{self, Text};
use idem_protocol::limit::{self, BUCKET_MAX, CALLS_MAX, LimitRecord, Mode, Verdict};
use idem_protocol::resp::encode::Reply;
use idem_protocol::wal::Record;

use super::call::{Call, Decided};
use crate::decision::Decision;
use crate::view::{Content, View};

const SYNTAX: &str = "ERR syntax error: the options are SLIDING or TOKENS [COST n], then WITHRETRY";

struct LimitArgs {
    call: limit::Call,
    with_retry: bool,
}

pub(super) fn decide<'c: 'k, 'k>(call: Call<'c>, view: &mut View<'k>) -> Decided<'c, 'k> {
    let key = call.arg(1);
    let args = parse_args(call)?;
    let live = counter(call, view)?;
    match limit::call(live, args.call, view.now()) {
        Verdict::Fits {
            record,
            deadline,
            left,
        } => {
            let value = call.scratch.counter(record);
            let record = Record::StringPut { key, deadline, value };
            Ok(Decision::record(call.db, record, args.reply(Some(left), 0)))
        }
        Verdict::Refused { retry_ms } => Ok(Decision::reply(args.reply(None, retry_ms))),
        Verdict::OtherMode => Err(other_mode(live)),
    }
}

/// Reads the key's LIMIT record. Any other value is a WRONGTYPE error.
fn counter(call: Call<'_>, view: &mut View<'_>) -> Result<Option<(LimitRecord, Deadline)>, Text> {
    let Some(entry) = view.live(call.db, call.arg(1)) else {
        return Ok(None);
    };
    let record = match entry.value {
        Content::String(bytes) => LimitRecord::decode(bytes),
        Content::Hash(_) | Content::Skipped(_) | Content::Lost => None,
    };
    let record = record.ok_or_else(errors::wrong_type)?;
    Ok(Some((record, entry.deadline)))
}

fn other_mode(live: Option<(LimitRecord, Deadline)>) -> Text {
    let word = live.map_or("another", |(record, _)| match record.mode() {
        Mode::Fixed => "fixed window",
        Mode::Sliding => "SLIDING",
        Mode::Tokens => "TOKENS",
    });
    format!("ERR the key counts in {word} mode until it expires").into()
}

/// Checks the syntax first and the ranges second.
fn parse_args(call: Call<'_>) -> Result<LimitArgs, Text> {
    let mut words = call.args.tail(4).iter().peekable();
    let mut mode = Mode::Fixed;
    let mut cost = None;
    if words.next_if(|word| is(word, "SLIDING")).is_some() {
        mode = Mode::Sliding;
    } else if words.next_if(|word| is(word, "TOKENS")).is_some() {
        mode = Mode::Tokens;
        if words.next_if(|word| is(word, "COST")).is_some() {
            cost = Some(words.next().ok_or(SYNTAX)?);
        }
    }
    let with_retry = words.next_if(|word| is(word, "WITHRETRY")).is_some();
    if words.next().is_some() {
        return Err(SYNTAX.into());
    }
    let max = if mode == Mode::Tokens {
        BUCKET_MAX
    } else {
        CALLS_MAX
    };
    let max = number("max", call.arg(2), max)?;
    let window_ms = number("window_ms", call.arg(3), u32::MAX)?;
    let cost = cost.map_or(Ok(1), |cost| number("COST", cost, max))?;
    Ok(LimitArgs {
        call: limit::Call {
            mode,
            max,
            window_ms,
            cost,
        },
        with_retry,
    })
}

/// An integer from 1 to `max`; the error names the argument.
fn number(name: &str, text: &[u8], max: u32) -> Result<u32, Text> {
    parse_i64(text)
        .and_then(|number| u32::try_from(number).ok())
        .filter(|number| (1..=max).contains(number))
        .ok_or_else(|| errors::out_of_range(name, u64::from(max)))
}

impl LimitArgs {
    /// `left` is `None` for a refused call.
    fn reply<'k>(&self, left: Option<u32>, retry_ms: u64) -> Reply<'k> {
        if self.with_retry {
            let left = left.map_or(-1, i64::from);
            // The delay has at most 49 bits.
            let retry_ms = i64::try_from(retry_ms).unwrap_or(i64::MAX);
            Reply::Array(vec![Reply::Int(left), Reply::Int(retry_ms)])
        } else {
            left.map_or(Reply::Null, |left| Reply::Int(i64::from(left)))
        }
    }
}
