//! The type of a case.

use crate::scene::Scene;

/// A function that panics if the library misbehaves.
#[derive(Clone, Copy)]
pub struct Case {
    /// The file and the function, such as `calls::values_round_trip`.
    pub name: &'static str,
    pub(crate) run: fn(&mut Scene),
}

/// Defines `CASES`. A function that is not listed causes a warning about dead code.
macro_rules! list {
    ($file:ident: $($function:ident),+ $(,)?) => {
        pub(super) const CASES: &[super::case::Case] = &[$(super::case::Case {
            name: concat!(stringify!($file), "::", stringify!($function)),
            run: $function,
        }),+];
    };
}

pub(super) use list;
