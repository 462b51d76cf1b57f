//! The bytes of a horizon and of its cause.

use super::body_error::BodyError;
use crate::cursor::Cursor;
use crate::horizon::{Horizon, HorizonCause};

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
    /// The size of a Horizon record's body: the cause, and the time if there is one.
    pub(crate) const fn encoded_len(horizon: Option<Horizon>) -> u64 {
        if horizon.is_some() { 1 + 8 } else { 1 }
    }

    pub(crate) fn put(horizon: Option<Horizon>, out: &mut Vec<u8>) {
        out.push(HorizonCause::encode(horizon.map(|horizon| horizon.cause)));
        if let Some(horizon) = horizon {
            out.extend_from_slice(&horizon.time.get().to_le_bytes());
        }
    }

    pub(crate) fn read(cursor: &mut Cursor<'_>) -> Result<Option<Horizon>, BodyError> {
        let Some(cause) = HorizonCause::decode(cursor.u8()?)? else {
            return Ok(None);
        };
        let time = cursor.time()?.map_err(BodyError::Time)?;
        Ok(Some(Horizon { time, cause }))
    }
}
