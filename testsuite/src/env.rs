//! Numeric settings from environment variables.

/// The value of the variable `name`, or `default` when it is unset. Panics when the value is not a number.
pub(crate) fn number(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |text| {
        text.parse()
            .unwrap_or_else(|_| panic!("{name}={text} is not a number"))
    })
}
