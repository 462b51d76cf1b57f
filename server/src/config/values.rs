//! Parsers and formatters for the [option table](super::table).
//!
//! On invalid input, a setter leaves its target unchanged. Its error message omits the option's name.

use super::options::{DebugAccess, FsyncPolicy, LogFormat, LogLevel};
use super::size::{format_size, parse_size};

/// The names and values of an enumerated option.
pub(super) type Choices<T> = &'static [(&'static str, T)];

pub(super) const FSYNC_POLICIES: Choices<FsyncPolicy> = &[
    ("always", FsyncPolicy::Always),
    ("everysec", FsyncPolicy::Everysec),
    ("no", FsyncPolicy::No),
];

pub(super) const LOG_LEVELS: Choices<LogLevel> = &[
    ("error", LogLevel::Error),
    ("warn", LogLevel::Warn),
    ("info", LogLevel::Info),
    ("debug", LogLevel::Debug),
    ("trace", LogLevel::Trace),
];

pub(super) const LOG_FORMATS: Choices<LogFormat> = &[("text", LogFormat::Text), ("json", LogFormat::Json)];

pub(super) const DEBUG_ACCESSES: Choices<DebugAccess> = &[
    ("no", DebugAccess::No),
    ("local", DebugAccess::Local),
    ("yes", DebugAccess::Yes),
];

pub(super) fn set_number<T>(target: &mut T, text: &str, min: T, max: T) -> Result<(), String>
where
    T: std::str::FromStr + PartialOrd + std::fmt::Display,
{
    // `parse` alone would accept a leading plus sign.
    let digits = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    match text.parse::<T>() {
        Ok(number) if digits && number >= min && number <= max => {
            *target = number;
            Ok(())
        }
        _ => Err(format!("`{text}` is not an integer from {min} to {max}")),
    }
}

pub(super) fn set_port(target: &mut Option<u16>, text: &str) -> Result<(), String> {
    *target = if text == "off" {
        None
    } else {
        let mut port = 0;
        set_number(&mut port, text, 0, u16::MAX).map_err(|error| format!("{error}, or off"))?;
        Some(port)
    };
    Ok(())
}

pub(super) fn format_port(port: Option<u16>) -> String {
    port.map_or("off".to_owned(), |port| port.to_string())
}

pub(super) fn set_size<T: TryFrom<u64>>(
    target: &mut T,
    text: &str,
    min: u64,
    max: u64,
) -> Result<(), String> {
    let bytes = parse_size(text)?;
    if bytes < min || bytes > max {
        return Err(format!(
            "`{text}` is not between {} and {}",
            format_size(min),
            format_size(max)
        ));
    }
    *target = T::try_from(bytes).map_err(|_| format!("`{text}` is too large for this machine"))?;
    Ok(())
}

pub(super) fn set_choice<T: Copy>(target: &mut T, text: &str, choices: Choices<T>) -> Result<(), String> {
    let found = choices.iter().find(|(word, _)| *word == text);
    let (_, value) = found.ok_or_else(|| {
        let all: Vec<&str> = choices.iter().map(|(word, _)| *word).collect();
        format!("`{text}` is not one of {}", all.join(", "))
    })?;
    *target = *value;
    Ok(())
}

pub(super) fn format_choice<T: PartialEq>(choices: Choices<T>, value: T) -> String {
    choices
        .iter()
        .find(|(_, known)| *known == value)
        .map_or_else(String::new, |(word, _)| (*word).to_owned())
}

pub(super) fn format_switch(on: bool) -> String {
    if on { "yes" } else { "no" }.to_owned()
}

pub(super) fn set_switch(target: &mut bool, text: &str) -> Result<(), String> {
    *target = match text {
        "yes" => true,
        "no" => false,
        _ => return Err(format!("`{text}` is neither yes nor no")),
    };
    Ok(())
}
