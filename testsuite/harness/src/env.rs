//! Settings from environment variables.

/// Whether `IDEM_LONG` is 1, which selects the long variants of tests.
pub fn is_long() -> bool {
    number("IDEM_LONG", 0) == 1
}

/// Selects a value by [`is_long`].
pub fn quick_or_long<T>(quick: T, long: T) -> T {
    if is_long() { long } else { quick }
}

/// The value of the variable `name`, or `default` when it is unset. Panics when the value is not a number.
pub fn number(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |text| {
        text.parse()
            .unwrap_or_else(|_| panic!("{name}={text} is not a number"))
    })
}
