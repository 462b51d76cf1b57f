//! Validates arguments and builds commands.

use std::time::Duration;

use redis::Cmd;

use crate::error::Error;
use crate::limit::LimitMode;
use crate::outcome::BeginOptions;
use crate::validate::{self, RETENTION_CEILING, RETENTION_MAX};

/// The arguments of a BEGIN with all options.
const ARGUMENTS_MAX: usize = 20;
/// Room for the arguments after the key. A buffer that grows with each of them costs a measurable part of a call.
const USUAL_BYTES: usize = 384;
/// The `COUNT` of IDEMSCAN, which bounds the memory of a sweep.
const SCAN_COUNT: usize = 1000;

fn idem(key: &[u8], action: &str) -> Cmd {
    let mut cmd = Cmd::with_capacity(ARGUMENTS_MAX, key.len() + USUAL_BYTES);
    cmd.arg("IDEM").arg(key).arg(action);
    cmd
}

pub(super) fn begin(
    key: &[u8],
    fingerprint: &[u8],
    owner: &[u8],
    ttl: Duration,
    options: BeginOptions,
) -> Result<Cmd, Error> {
    validate::attempt(key, fingerprint, owner)?;
    let mut cmd = idem(key, "BEGIN");
    cmd.arg(fingerprint)
        .arg(owner)
        .arg(validate::ttl_ms(ttl, RETENTION_CEILING)?);
    if let Some(hold) = options.hold {
        cmd.arg("HOLD").arg(validate::hold_ms(hold, ttl)?);
    }
    let age_ms = validate::age_ms(options, owner)?;
    if options.keep {
        cmd.arg("KEEP");
    }
    if options.sliding {
        cmd.arg("SLIDING");
    }
    if let Some(age_ms) = age_ms {
        cmd.arg("AGE").arg(age_ms);
    }
    if let Some(repeat_ms) = validate::repeat_ms(options)? {
        cmd.arg("REPEAT").arg(repeat_ms);
    }
    if options.retryable {
        cmd.arg("RETRYABLE");
    }
    if options.fence {
        cmd.arg("FENCE");
    }
    cmd.arg("NAME").arg(options.label.name());
    if !options.label.note().is_empty() {
        cmd.arg("NOTE").arg(options.label.note());
    }
    Ok(cmd)
}

pub(super) fn complete(key: &[u8], fingerprint: &[u8], owner: &[u8], result: &[u8]) -> Result<Cmd, Error> {
    validate::attempt(key, fingerprint, owner)?;
    validate::result(result)?;
    let mut cmd = idem(key, "COMPLETE");
    cmd.arg(fingerprint).arg(owner).arg(result);
    Ok(cmd)
}

pub(super) fn abort(key: &[u8], fingerprint: &[u8], owner: &[u8]) -> Result<Cmd, Error> {
    validate::attempt(key, fingerprint, owner)?;
    let mut cmd = idem(key, "ABORT");
    cmd.arg(fingerprint).arg(owner);
    Ok(cmd)
}

pub(super) fn extend_hold(
    key: &[u8],
    fingerprint: &[u8],
    owner: &[u8],
    hold: Duration,
) -> Result<Cmd, Error> {
    let mut cmd = extend(key, fingerprint, owner)?;
    cmd.arg("HOLD").arg(validate::hold_ms(hold, RETENTION_CEILING)?);
    Ok(cmd)
}

pub(super) fn extend_ttl(key: &[u8], fingerprint: &[u8], owner: &[u8], ttl: Duration) -> Result<Cmd, Error> {
    let mut cmd = extend(key, fingerprint, owner)?;
    cmd.arg("TTL").arg(validate::ttl_ms(ttl, RETENTION_CEILING)?);
    Ok(cmd)
}

fn extend(key: &[u8], fingerprint: &[u8], owner: &[u8]) -> Result<Cmd, Error> {
    validate::attempt(key, fingerprint, owner)?;
    let mut cmd = idem(key, "EXTEND");
    cmd.arg(fingerprint).arg(owner);
    Ok(cmd)
}

pub(super) fn inspect(key: &[u8]) -> Result<Cmd, Error> {
    validate::key(key)?;
    Ok(idem(key, "INSPECT"))
}

pub(crate) fn scan_abandoned(cursor: u64, key_prefix: &[u8], name: &[u8]) -> Cmd {
    let mut pattern = Vec::with_capacity(key_prefix.len() + 1);
    for byte in key_prefix {
        if br"\*?[]".contains(byte) {
            pattern.push(b'\\');
        }
        pattern.push(*byte);
    }
    pattern.push(b'*');
    let mut cmd = redis::cmd("IDEMSCAN");
    cmd.arg(cursor).arg("MATCH").arg(pattern).arg("NAME").arg(name);
    cmd.arg("COUNT").arg(SCAN_COUNT).arg("ABANDONED");
    cmd
}

pub(super) fn once(key: &[u8], ttl: Duration) -> Result<Cmd, Error> {
    validate::key(key)?;
    let ttl_ms = validate::ttl_ms(ttl, RETENTION_MAX)?;
    let mut cmd = redis::cmd("ONCE");
    cmd.arg(key).arg(ttl_ms);
    Ok(cmd)
}

/// Always adds WITHRETRY, so that a refusal includes the time to wait.
pub(super) fn limit(key: &[u8], max: u32, window: Duration, mode: LimitMode) -> Result<Cmd, Error> {
    validate::key(key)?;
    let window_ms = validate::limit(max, window, mode)?;
    let mut cmd = redis::cmd("LIMIT");
    cmd.arg(key).arg(max).arg(window_ms);
    match mode {
        LimitMode::Fixed => {}
        LimitMode::Sliding => {
            cmd.arg("SLIDING");
        }
        LimitMode::Tokens { cost } => {
            cmd.arg("TOKENS").arg("COST").arg(cost);
        }
    }
    cmd.arg("WITHRETRY");
    Ok(cmd)
}
