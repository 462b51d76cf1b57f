//! Parses RESP2 and RESP3 replies into types.
//!
//! Errors never quote the reply, because it may contain user data.

use std::collections::HashMap;
use std::time::Duration;

use redis::{FromRedisValue, ParsingError, Value};

use crate::error::Error;
use crate::limit::Limit;
use crate::outcome::{Abandoned, Begin, Inspection, State};
use crate::scan::{ScanCursor, ScanPage};

/// Parses the reply to a single command, or classifies its error.
pub(super) fn parse<T: FromRedisValue>(reply: Value) -> Result<T, Error> {
    match reply {
        // An error inside a reply could be an element that a newer server has added.
        Value::ServerError(error) => Err(Error::from_command(error.into())),
        value => T::from_redis_value(value).map_err(|_| Error::unexpected_reply()),
    }
}

/// The second element of `acquired` is a fencing token only if BEGIN has asked for one.
pub(super) fn parse_begin(reply: Value, has_fence: bool) -> Result<Begin, Error> {
    match parse(reply)? {
        Begin::Acquired { .. } if !has_fence => Ok(Begin::Acquired { fence: None }),
        Begin::Acquired { fence: None } => Err(Error::unexpected_reply()),
        begin => Ok(begin),
    }
}

/// Accepts only 1 and 0. The `redis` crate's `bool` would also treat replies such as `OK` as success.
pub(super) fn parse_flag(reply: Value) -> Result<bool, Error> {
    match parse(reply)? {
        Value::Int(1) => Ok(true),
        Value::Int(0) => Ok(false),
        _ => Err(Error::unexpected_reply()),
    }
}

/// Parses one step of IDEMSCAN on the server that has `slot`.
pub(crate) fn parse_scan(reply: Value, slot: u16) -> Result<ScanPage, Error> {
    into_page(parse(reply)?, slot).ok_or_else(Error::unexpected_reply)
}

fn into_page(value: Value, slot: u16) -> Option<ScanPage> {
    let mut items = value.into_sequence().ok()?.into_iter();
    let position = into_decimal(items.next()?)?;
    let records = items.next()?.into_sequence().ok()?.into_iter().map(|record| {
        let mut fields = into_fields(record)?;
        let key = into_bytes(fields.remove(b"key".as_slice())?)?;
        Some((key, into_inspection(fields)?))
    });
    Some(ScanPage {
        records: records.collect::<Option<_>>()?,
        next: (position != 0).then_some(ScanCursor { slot, position }),
    })
}

impl FromRedisValue for Begin {
    fn from_redis_value(value: Value) -> Result<Begin, ParsingError> {
        let unexpected = || ParsingError::from("unexpected reply to BEGIN");
        let Value::Array(items) = value else {
            return Err(unexpected());
        };
        let mut items = items.into_iter();
        let word = items.next().and_then(into_bytes).ok_or_else(unexpected)?;
        // Further elements are ignored, because a newer server may add some.
        match (word.as_slice(), items.next(), items.next()) {
            (b"acquired", token, _) => Ok(Begin::Acquired {
                fence: token.and_then(into_decimal),
            }),
            (b"pending", ..) => Ok(Begin::Pending),
            (b"conflict", ..) => Ok(Begin::Conflict),
            (b"completed", Some(result), _) => {
                into_bytes(result).map(Begin::Completed).ok_or_else(unexpected)
            }
            (b"abandoned", Some(owner), Some(hold_until_ms)) => into_abandoned(owner, hold_until_ms)
                .map(Begin::Abandoned)
                .ok_or_else(unexpected),
            _ => Err(unexpected()),
        }
    }
}

impl FromRedisValue for Inspection {
    fn from_redis_value(value: Value) -> Result<Inspection, ParsingError> {
        into_fields(value)
            .and_then(into_inspection)
            .ok_or_else(|| "unexpected reply to INSPECT".into())
    }
}

type Fields = HashMap<Vec<u8>, Value>;

fn into_fields(value: Value) -> Option<Fields> {
    let fields = value.into_map_iter().ok()?;
    let named = fields.filter_map(|(name, value)| Some((into_bytes(name)?, value)));
    Some(named.collect())
}

/// Looks fields up by name, because a newer server may add fields.
fn into_inspection(mut fields: Fields) -> Option<Inspection> {
    let mut take = |name: &str| fields.remove(name.as_bytes());
    Some(Inspection {
        state: match into_bytes(take("state")?)?.as_slice() {
            b"pending" => State::Pending,
            b"completed" => State::Completed,
            _ => return None,
        },
        fingerprint: into_bytes(take("fingerprint")?)?,
        owner: into_bytes(take("owner")?)?,
        deadline_ms: into_count(&take("deadline_ms")?)?,
        ttl: Duration::from_millis(into_count(&take("ttl_ms")?)?),
        result_bytes: into_count(&take("result_bytes")?)?,
        hold_until_ms: match take("hold_until_ms") {
            Some(value) => Some(into_count(&value)?),
            None => None,
        },
        created_ms: match take("created_ms") {
            Some(value) => Some(into_count(&value)?),
            None => None,
        },
        name: take("name").map_or(Some(Vec::new()), into_bytes)?,
        note: take("note").map_or(Some(Vec::new()), into_bytes)?,
    })
}

impl FromRedisValue for Limit {
    fn from_redis_value(value: Value) -> Result<Limit, ParsingError> {
        if let Value::Array(items) = &value
            && let [Value::Int(left), retry_ms] = items.as_slice()
            && let Some(retry_ms) = into_count(retry_ms)
        {
            return match u32::try_from(*left) {
                Ok(left) => Ok(Limit::Allowed { left }),
                Err(_) if *left == -1 => Ok(Limit::Refused {
                    retry_after: Duration::from_millis(retry_ms),
                }),
                Err(_) => Err("the count in the reply to LIMIT is out of range".into()),
            };
        }
        Err("unexpected reply to LIMIT".into())
    }
}

fn into_abandoned(owner: Value, hold_until_ms: Value) -> Option<Abandoned> {
    Abandoned::new(into_bytes(owner)?, into_decimal(hold_until_ms)?)
}

fn into_decimal(value: Value) -> Option<u64> {
    String::from_utf8(into_bytes(value)?).ok()?.parse().ok()
}

fn into_bytes(value: Value) -> Option<Vec<u8>> {
    match value {
        Value::BulkString(bytes) => Some(bytes),
        Value::SimpleString(text) => Some(text.into_bytes()),
        _ => None,
    }
}

fn into_count(value: &Value) -> Option<u64> {
    match value {
        Value::Int(number) => u64::try_from(*number).ok(),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use redis::{FromRedisValue, Value, parse_redis_value};

    use crate::{Abandoned, Begin, Inspection, Limit, State};

    fn read<T: FromRedisValue>(wire: &str) -> Option<T> {
        let value: Value = parse_redis_value(wire.as_bytes()).unwrap();
        T::from_redis_value(value).ok()
    }

    #[test]
    fn begin_replies() {
        let acquired = |fence| Some(Begin::Acquired { fence });
        for (wire, expected) in [
            ("*1\r\n$8\r\nacquired\r\n", acquired(None)),
            ("*2\r\n+acquired\r\n$2\r\n17\r\n", acquired(Some(17))),
            ("*3\r\n+acquired\r\n+17\r\n+5\r\n", acquired(Some(17))),
            ("*1\r\n$7\r\npending\r\n", Some(Begin::Pending)),
            ("*1\r\n$8\r\nconflict\r\n", Some(Begin::Conflict)),
            (
                "*2\r\n$9\r\ncompleted\r\n$0\r\n\r\n",
                Some(Begin::Completed(Vec::new())),
            ),
            (
                "*2\r\n$9\r\ncompleted\r\n$2\r\n\r\n\r\n",
                Some(Begin::Completed(b"\r\n".to_vec())),
            ),
            ("*1\r\n$9\r\ncompleted\r\n", None),
            ("*2\r\n$9\r\ncompleted\r\n$-1\r\n", None),
            ("*1\r\n$8\r\nACQUIRED\r\n", None),
            (
                "*3\r\n+abandoned\r\n+o\r\n$2\r\n17\r\n",
                Abandoned::new(b"o".to_vec(), 17).map(Begin::Abandoned),
            ),
            ("*3\r\n+abandoned\r\n+o\r\n$2\r\n-1\r\n", None),
            ("*2\r\n+abandoned\r\n+o\r\n", None),
            ("*0\r\n", None),
            ("$8\r\nacquired\r\n", None),
            ("$-1\r\n", None),
            ("+OK\r\n", None),
            (":1\r\n", None),
        ] {
            assert_eq!(read::<Begin>(wire), expected, "{wire}");
        }
    }

    #[test]
    fn further_elements_of_any_type_are_ignored() {
        let begin = |count: usize, items: &str, has_fence| {
            let value = parse_redis_value(format!("*{count}\r\n{items}").as_bytes()).unwrap();
            super::parse_begin(value, has_fence).ok()
        };
        for (count, known, has_fence) in [
            (1, "+acquired\r\n", false),
            (2, "+acquired\r\n+17\r\n", true),
            (1, "+pending\r\n", false),
            (1, "+conflict\r\n", false),
            (2, "+completed\r\n+r\r\n", false),
            (3, "+abandoned\r\n+o\r\n+17\r\n", false),
        ] {
            let expected = begin(count, known, has_fence);
            assert!(expected.is_some(), "{known}");
            for further in ["+5\r\n", ":5\r\n", "_\r\n", "-ERR x\r\n", "%1\r\n+a\r\n*0\r\n"] {
                let items = format!("{known}{further}");
                assert_eq!(begin(count + 1, &items, has_fence), expected, "{items}");
            }
        }
        assert_eq!(begin(1, "+acquired\r\n", true), None);
        assert_eq!(begin(2, "+acquired\r\n+-5\r\n", true), None);
    }

    #[test]
    fn inspect_replies() {
        let fields = |head: &str| {
            format!(
                "{head}+state\r\n$7\r\npending\r\n+fingerprint\r\n$2\r\nfp\r\n+owner\r\n$1\r\no\r\n+deadline_ms\r\n\
                 :1000\r\n+ttl_ms\r\n:7\r\n+result_bytes\r\n:0\r\n"
            )
        };
        let expected = Inspection {
            state: State::Pending,
            fingerprint: b"fp".to_vec(),
            owner: b"o".to_vec(),
            deadline_ms: 1000,
            ttl: Duration::from_millis(7),
            result_bytes: 0,
            hold_until_ms: None,
            created_ms: None,
            name: Vec::new(),
            note: Vec::new(),
        };
        for head in ["*12\r\n", "%6\r\n"] {
            assert_eq!(read(&fields(head)), Some(Some(expected.clone())), "{head}");
        }
        let longer = fields("%7\r\n") + "+something_new\r\n:5\r\n";
        assert_eq!(read(&longer), Some(Some(expected)), "unknown fields are ignored");
        for null in ["$-1\r\n", "*-1\r\n", "_\r\n"] {
            assert_eq!(read::<Option<Inspection>>(null), Some(None), "{null}");
        }
        let incomplete = "%1\r\n+state\r\n$7\r\npending\r\n";
        assert_eq!(read::<Option<Inspection>>(incomplete), None);
    }

    #[test]
    fn limit_replies() {
        let ms = Duration::from_millis;
        for (wire, expected) in [
            ("*2\r\n:4\r\n:0\r\n", Some(Limit::Allowed { left: 4 })),
            ("*2\r\n:0\r\n:0\r\n", Some(Limit::Allowed { left: 0 })),
            (
                "*2\r\n:-1\r\n:250\r\n",
                Some(Limit::Refused { retry_after: ms(250) }),
            ),
            ("*2\r\n:-2\r\n:250\r\n", None),
            ("*2\r\n:-1\r\n:-5\r\n", None),
            (":4\r\n", None),
            ("$-1\r\n", None),
        ] {
            assert_eq!(read::<Limit>(wire), expected, "{wire}");
        }
    }

    #[test]
    fn flags_are_one_or_zero() {
        for (wire, expected) in [
            (":1\r\n", Some(true)),
            (":0\r\n", Some(false)),
            (":2\r\n", None),
            (":-1\r\n", None),
            ("+OK\r\n", None),
            ("+1\r\n", None),
            ("$1\r\n1\r\n", None),
            ("#t\r\n", None),
            ("$-1\r\n", None),
            ("*-1\r\n", None),
            ("_\r\n", None),
            ("*0\r\n", None),
        ] {
            let flag = super::parse_flag(parse_redis_value(wire.as_bytes()).unwrap()).ok();
            assert_eq!(flag, expected, "{wire}");
        }
    }

    #[test]
    fn errors_do_not_quote_the_reply() {
        let value = parse_redis_value(b"*1\r\n$6\r\nsecret\r\n").unwrap();
        let error = Begin::from_redis_value(value).unwrap_err();
        assert!(!error.to_string().contains("secret"));
    }
}
