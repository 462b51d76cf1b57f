//! What the parts of the state machine share during one call.

use std::collections::VecDeque;
use std::time::Duration;

use idem_engine::{Node, Space};
use idem_protocol::UnixMs;
use idem_protocol::results::ListedFile;

use crate::budget::IoBudget;
use crate::messages::{Effect, Inputs};

/// A replica's clock can be this far ahead of its primary's committed time.
const CLOCK_MARGIN_MS: u64 = 1000;

pub(crate) struct Turn<'a, L> {
    pub(crate) node: &'a mut Node,
    pub(crate) log: &'a mut L,
    pub(crate) inputs: &'a Inputs,
    pub(crate) budget: IoBudget,
    pub(crate) effects: &'a mut VecDeque<Effect>,
}

impl<L> Turn<'_, L> {
    pub(crate) fn emit(&mut self, effect: Effect) {
        self.effects.push_back(effect);
    }

    /// Charges a background step that has just ended, and returns the time of the task's next step.
    pub(crate) fn charge_since(&self, began: Duration) -> Duration {
        let now = self.inputs.now;
        now + self.budget.charge(now.saturating_sub(began), now)
    }

    pub(crate) fn may_append(&self) -> bool {
        !(self.node.is_replica() || self.inputs.is_paused || self.inputs.is_stopping)
    }

    /// An awaited replica always reads, because its primary's completions wait for it.
    pub(crate) fn may_stop_reading(&self, space: Space) -> bool {
        space == Space::Short && self.node.is_replica() && !self.inputs.is_awaited
    }

    pub(crate) fn span_has_items(&self) -> bool {
        self.node.catalog().drafts().next().is_some()
    }

    /// A time that a replica's primary has passed.
    pub(crate) fn primary_time(&self) -> UnixMs {
        UnixMs::new(self.inputs.time.get().saturating_sub(CLOCK_MARGIN_MS))
    }

    /// Whether a full replica gains by waiting. Only further records free an expired draft, and the log of its span.
    pub(crate) fn awaits_expiry(&self) -> bool {
        let catalog = self.node.catalog();
        let is_live = |file: &ListedFile| !file.last_deadline.has_expired(self.primary_time());
        if self.span_has_items() {
            catalog.drafts().all(|draft| is_live(draft.file()))
        } else {
            catalog.listed().any(|file| is_live(&file))
        }
    }

    /// The number of live files. Each optional Seal adds files, so its delay grows with this number.
    pub(crate) fn files(&self) -> u32 {
        u32::try_from(self.node.catalog().listed().len()).unwrap_or(u32::MAX)
    }
}
