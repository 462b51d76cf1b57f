//! `IDEM key BEGIN fingerprint owner ttl_ms [HOLD hold_ms [KEEP [SLIDING] [AGE age_ms] [REPEAT repeat_ms]]] [RETRYABLE] [FENCE]
//! [NAME name] [NOTE note]`.

use idem_protocol::command::errors::{self, Text};
use idem_protocol::idem::keep::{self, KeptBegin};
use idem_protocol::idem::{IdemRecord, IdemState, Kept, LABEL_BYTES_MAX, Label};
use idem_protocol::wal::Record;
use idem_protocol::{Deadline, UnixMs};

use super::call::Call;
use super::idem_args::{duration_ms, tokens};
use crate::view::View;

/// The index of the first option, and the number of arguments with all options.
const FIRST_OPTION: usize = 6;
const ARGUMENTS_MAX: usize = 20;

#[derive(Clone, Copy, Default)]
pub(super) struct Options<'c> {
    pub(super) hold_ms: Option<u64>,
    age_ms: Option<u64>,
    repeat_ms: Option<u64>,
    name: Option<&'c [u8]>,
    note: Option<&'c [u8]>,
    has_keep: bool,
    is_sliding: bool,
    pub(super) has_fence: bool,
    pub(super) is_retryable: bool,
}

#[derive(Clone, Copy)]
pub(super) struct Arguments<'c> {
    pub(super) key: &'c [u8],
    pub(super) fingerprint: &'c [u8],
    pub(super) owner: &'c [u8],
    pub(super) ttl_ms: u64,
    pub(super) options: Options<'c>,
}

impl<'c> Arguments<'c> {
    #[inline(always)]
    pub(super) fn parse(call: Call<'c>, view: &View<'_>) -> Result<Self, Text> {
        let (key, fingerprint, owner) = tokens(call)?;
        let ttl_ms = duration_ms(call, 5, "ttl_ms", view)?;
        let options = Options::parse(call, ttl_ms)?;
        if options.age_ms.is_some() && keep::is_own_forgotten_owner(owner) {
            return Err("ERR with AGE, an owner that ends with -forgotten must have 1 to 127 bytes".into());
        }
        Ok(Arguments {
            key,
            fingerprint,
            owner,
            ttl_ms,
            options,
        })
    }

    #[inline(always)]
    pub(super) fn kept(&self) -> Option<KeptBegin<'c>> {
        let hold_ms = self.options.hold_ms.filter(|_| self.options.has_keep)?;
        Some(KeptBegin {
            fingerprint: self.fingerprint,
            ttl_ms: self.ttl_ms,
            hold_ms,
            age_ms: self.options.age_ms,
            is_sliding: self.options.is_sliding,
        })
    }

    /// The record that replaces an abandoned one, if REPEAT allows that.
    pub(super) fn repeat(&self, abandoned: IdemState, now: UnixMs) -> Option<Kept> {
        keep::repeat(self.kept()?, self.options.repeat_ms?, abandoned, now)
    }

    #[inline(always)]
    pub(super) fn put(&self, state: IdemState, owner: &'c [u8], deadline: Deadline) -> Record<'c> {
        Record::IdempotencyPut {
            key: self.key,
            deadline,
            record: IdemRecord {
                state,
                fingerprint: self.fingerprint,
                owner,
                result: &[],
                label: self.options.label(),
            },
            is_merged: false,
        }
    }
}

impl<'c> Options<'c> {
    #[inline(always)]
    pub(super) fn label(&self) -> Label<'c> {
        Label {
            name: self.name.unwrap_or_default(),
            note: self.note.unwrap_or_default(),
        }
    }

    /// Parses the options in any order.
    #[inline(always)]
    fn parse(call: Call<'c>, ttl_ms: u64) -> Result<Self, Text> {
        let mut options = Options::default();
        let count = call.args.len();
        if count > ARGUMENTS_MAX {
            return Err(errors::wrong_arguments(call.name()));
        }
        let mut indexes = FIRST_OPTION..count;
        while let Some(at) = indexes.next() {
            let is = |name: &[u8]| call.arg(at).eq_ignore_ascii_case(name);
            let mut value_at = || indexes.next().ok_or_else(|| errors::wrong_arguments(call.name()));
            if options.hold_ms.is_none() && is(b"hold") {
                options.hold_ms = Some(call.positive(value_at()?, "hold_ms", ttl_ms)?);
            } else if !options.has_keep && is(b"keep") {
                options.has_keep = true;
            } else if options.age_ms.is_none() && is(b"age") {
                options.age_ms = Some(call.age_ms(value_at()?)?);
            } else if options.repeat_ms.is_none() && is(b"repeat") {
                options.repeat_ms = Some(call.positive(value_at()?, "repeat_ms", keep::AGE_MS_MAX)?);
            } else if !options.is_retryable && is(b"retryable") {
                options.is_retryable = true;
            } else if !options.has_fence && is(b"fence") {
                options.has_fence = true;
            } else if options.name.is_none() && is(b"name") {
                options.name = Some(call.arg(value_at()?));
            } else if options.note.is_none() && is(b"note") {
                options.note = Some(call.arg(value_at()?));
            } else if !options.is_sliding && is(b"sliding") {
                options.is_sliding = true;
            } else {
                return Err(
                    "ERR syntax error: only HOLD hold_ms, KEEP, SLIDING, AGE age_ms, REPEAT repeat_ms, RETRYABLE, FENCE, NAME name and NOTE note may follow ttl_ms, each once"
                        .into(),
                );
            }
        }
        if options.has_keep && options.hold_ms.is_none() {
            return Err("ERR syntax error: KEEP needs HOLD".into());
        } else if options.age_ms.is_some() && !options.has_keep {
            return Err("ERR syntax error: AGE needs KEEP".into());
        } else if options.repeat_ms.is_some() && !options.has_keep {
            return Err("ERR syntax error: REPEAT needs KEEP".into());
        } else if options.is_sliding && !options.has_keep {
            return Err("ERR syntax error: SLIDING needs KEEP".into());
        } else if options.label().text_bytes() > LABEL_BYTES_MAX {
            return Err(
                format!("ERR name and note must have at most {LABEL_BYTES_MAX} bytes together").into(),
            );
        }
        Ok(options)
    }
}
