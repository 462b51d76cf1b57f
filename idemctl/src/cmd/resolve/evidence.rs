//! Rejects an answer `not-done` that may only mean that the program has asked by the wrong id.
//!
//! A provider knows none of the ids of a mistyped `--derive`, so every charged operation looks undone. One answer `done` proves
//! the name, and the program's query too. It proves them for the whole run, because all operations of a run have one name.
//!
//! A completed record cannot serve as that proof. It has lost its name, so it may belong to a route that derives another id.

use std::cell::{Cell, RefCell};

use super::action::{Action, Decision};
use crate::operation::Operation;

pub(super) const UNPROVEN: &str =
    "the program has answered `not-done`, but the provider has recognized no id of this run";

pub(super) const ADVICE: &str = "\
a wrong name in --derive makes every operation look undone, so nothing with such an id was aborted. Check the name with \
`idemctl inspect KEY --derive NAME` on an operation that has taken effect. If it is right, abort with --owner or --abandoned-before";

pub(super) struct Evidence<'a> {
    /// The argument of `--derive`.
    derive_name: Option<&'a str>,
    is_proven: Cell<bool>,
    /// The operations that got `not-done` before the proof.
    withheld: RefCell<Vec<&'a Operation>>,
}

impl<'a> Evidence<'a> {
    pub(super) fn new(derive_name: Option<&'a str>) -> Evidence<'a> {
        Evidence {
            derive_name,
            is_proven: Cell::new(false),
            withheld: RefCell::default(),
        }
    }

    /// The id by which the provider knows the operation.
    pub(super) fn id_of(&self, operation: &Operation) -> Option<String> {
        operation.derived_id(self.derive_name)
    }

    /// Judges the program's `answer`. Returns `None` for an abort that must wait for the proof.
    pub(super) fn judge(&self, operation: &'a Operation, answer: Decision) -> Option<Decision> {
        // The gateway's id needs no name, so it cannot be mistyped, and proves nothing about the name.
        if operation.derived_id(None).is_some() {
            return Some(answer);
        }
        match (&answer, self.derive_name) {
            (Ok(Action::Abort), None) if operation.is_http() => Some(Err(
                "the key of an HTTP request contains a hash, so `not-done` proves nothing; pass --derive with the name that the handler uses, and ask about IDEM_OPERATION".into(),
            )),
            (Ok(Action::Abort), Some(_)) if !self.is_proven() => {
                self.withheld.borrow_mut().push(operation);
                None
            }
            (Ok(Action::Complete(_)), _) => {
                self.is_proven.set(true);
                Some(answer)
            }
            _ => Some(answer),
        }
    }

    pub(super) fn is_proven(&self) -> bool {
        self.is_proven.get()
    }

    /// The operations whose abort was withheld since the last call.
    pub(super) fn take_withheld(&self) -> Vec<&'a Operation> {
        self.withheld.take()
    }
}
