//! The name and the options of a step.

use std::fmt;
use std::time::Duration;

use crate::error::Error;
use crate::repeatable::Repeatable;
use crate::validate;

/// The name and the options of a step; see [`Operation::step`](crate::Operation::step). A plain name converts into it.
///
/// ```
/// # use idem_client::Step;
/// # let (payee, amount) = ("ada", "1200");
/// let name = format!("payout:{payee}");
/// let payout = Step::new(&name).fingerprint(amount).repeatable();
/// ```
#[derive(Clone, Copy)]
#[must_use = "pass the step to `Operation::step`"]
pub struct Step<'a> {
    pub(super) name: &'a str,
    pub(super) fingerprint: Option<&'a [u8]>,
    pub(super) repeatable: Repeatable,
}

impl<'a> Step<'a> {
    /// `name` has 1 to 64 characters of `A-Za-z0-9_.:-`, and an attempt uses it only once. A renamed step runs again.
    ///
    /// **In a loop, name each step by the id of its item.** The next attempt may see the items in another order, and a
    /// counter would then pay one item twice.
    pub fn new(name: &'a str) -> Step<'a> {
        Step {
            name,
            fingerprint: None,
            repeatable: Repeatable::default(),
        }
    }

    /// Identifies the step's input in 1 to 128 bytes. The call fails with a conflict if an earlier attempt has run this step
    /// with another fingerprint, or without one.
    pub fn fingerprint(mut self, fingerprint: &'a (impl AsRef<[u8]> + ?Sized)) -> Step<'a> {
        self.fingerprint = Some(fingerprint.as_ref());
        self
    }

    /// Runs the step again after a failure or a crash, without asking a resolver, for [`repeat_for`](Self::repeat_for).
    ///
    /// **Use it only if the provider deduplicates, or if the effect is harmless twice, even at the same time.**
    pub fn repeatable(mut self) -> Step<'a> {
        self.repeatable.is_on = true;
        self
    }

    /// Sets the operation's age from which a [`repeatable`](Self::repeatable) step needs a resolver like any other. Default: 23 hours.
    ///
    /// Providers forget their idempotency keys too, so keep it below their retention. Pass `Duration::MAX` for a harmless effect.
    pub fn repeat_for(mut self, repeat_for: Duration) -> Step<'a> {
        self.repeatable.repeat_for = Some(repeat_for);
        self
    }

    pub(super) fn check(&self) -> Result<(), Error> {
        validate::name(self.name)?;
        if let Some(fingerprint) = self.fingerprint {
            validate::token("fingerprint", fingerprint)?;
        }
        self.repeatable.check()
    }
}

impl<'a, T: AsRef<str> + ?Sized> From<&'a T> for Step<'a> {
    fn from(name: &'a T) -> Step<'a> {
        Step::new(name.as_ref())
    }
}

/// Omits the name and the fingerprint, which can identify a customer.
impl fmt::Debug for Step<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Step")
            .field("repeatable", &self.repeatable)
            .finish_non_exhaustive()
    }
}
