//! The type of a case.

/// A function that panics if the code under test misbehaves. It works with an `S`.
pub struct Case<S> {
    /// The file and the function, such as `calls::values_round_trip`.
    pub name: &'static str,
    pub(crate) run: fn(&mut S),
}

impl<S> Clone for Case<S> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<S> Copy for Case<S> {}

/// Defines `CASES` from functions that take `$subject`. A function that is not listed causes a warning about dead code.
macro_rules! list {
    ($file:ident, $subject:ty: $($function:ident),+ $(,)?) => {
        pub(super) const CASES: &[$crate::case::Case<$subject>] = &[$($crate::case::Case {
            name: concat!(stringify!($file), "::", stringify!($function)),
            run: $function,
        }),+];
    };
}

pub(crate) use list;
