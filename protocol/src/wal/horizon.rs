//! The bytes of a horizon and of its cause.

use super::body_error::BodyError;
use crate::UnixMs;
use crate::cursor::Cursor;
use crate::horizon::{Horizon, HorizonCause, Loss};

impl HorizonCause {
    pub(crate) fn encode(cause: Option<HorizonCause>) -> u8 {
        cause.map_or(0, |cause| cause as u8)
    }

    pub(crate) fn decode(byte: u8) -> Result<Option<HorizonCause>, BodyError> {
        match Self::ALL.into_iter().find(|cause| *cause as u8 == byte) {
            None if byte != 0 => Err(BodyError::Reason(byte)),
            cause => Ok(cause),
        }
    }
}

impl Horizon {
    /// The size of a Horizon record's body: the cause, and the times that the horizon has.
    pub(crate) fn encoded_len(horizon: Option<Horizon>) -> u64 {
        1 + horizon.map_or(0, |horizon| 8 + survived_len(horizon.survived))
    }

    pub(crate) fn put(horizon: Option<Horizon>, out: &mut Vec<u8>) {
        out.push(HorizonCause::encode(horizon.map(|horizon| horizon.cause)));
        if let Some(horizon) = horizon {
            out.extend_from_slice(&horizon.time.get().to_le_bytes());
            put_survived(horizon.survived, out);
        }
    }

    pub(crate) fn read(cursor: &mut Cursor<'_>) -> Result<Option<Horizon>, BodyError> {
        let Some(cause) = HorizonCause::decode(cursor.u8()?)? else {
            return Ok(None);
        };
        Ok(Some(Horizon {
            time: cursor.time()?.map_err(BodyError::Time)?,
            cause,
            survived: read_survived(cursor)?,
        }))
    }
}

/// A loss shares the byte of its cause with the epoch's reason. These functions cover the bytes after that one.
impl Loss {
    pub(crate) fn encoded_len(loss: Option<Loss>) -> u64 {
        survived_len(loss.and_then(Loss::stored_time))
    }

    pub(crate) fn put(loss: Option<Loss>, out: &mut Vec<u8>) {
        put_survived(loss.and_then(Loss::stored_time), out);
    }

    pub(crate) fn read(cause: u8, cursor: &mut Cursor<'_>) -> Result<Option<Loss>, BodyError> {
        let Some(cause) = HorizonCause::decode(cause)? else {
            return Ok(None);
        };
        let survived = match cause {
            HorizonCause::NewDeployment => UnixMs::ZERO,
            _ => cursor.time()?.map_err(BodyError::Time)?,
        };
        Ok(Some(Loss { cause, survived }))
    }

    /// A new deployment has no earlier record, so it stores no time.
    fn stored_time(self) -> Option<UnixMs> {
        (self.cause != HorizonCause::NewDeployment).then_some(self.survived)
    }
}

fn survived_len(survived: Option<UnixMs>) -> u64 {
    survived.map_or(0, |_| 8)
}

fn put_survived(survived: Option<UnixMs>, out: &mut Vec<u8>) {
    if let Some(survived) = survived {
        out.extend_from_slice(&survived.get().to_le_bytes());
    }
}

/// The time is optional, and ends the body.
fn read_survived(cursor: &mut Cursor<'_>) -> Result<Option<UnixMs>, BodyError> {
    if cursor.is_at_end() {
        return Ok(None);
    }
    cursor.time()?.map(Some).map_err(BodyError::Time)
}
