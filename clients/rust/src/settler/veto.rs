//! Lets the work of an attempt withdraw `abort_on_error`.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// Once set, it keeps the record of failed work pending, also after a panic or a dropped call. Clones share their state.
#[derive(Clone, Default)]
pub(crate) struct AbortVeto(Arc<AtomicBool>);

impl AbortVeto {
    pub(crate) fn set(&self) {
        self.0.store(true, Ordering::SeqCst);
    }

    pub(crate) fn is_set(&self) -> bool {
        self.0.load(Ordering::SeqCst)
    }
}
