//! The syntaxes of option values, for the [option table](super::table).

use std::fmt::Display;
use std::net::IpAddr;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use idem_options::shown;
use idem_protocol::without_brackets;
use idem_replica::Address;
use jiff::civil::Date;

use super::secret::Secret;
use super::size::{format_size, parse_size};

/// The types of values that the flags, CONFIG GET and the audit trail treat differently.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Any other value, such as a number, a size, a path or one of a few choices.
    Text,
    /// A password, which is never shown.
    Secret,
    /// Yes or no. The flag alone means yes; the file uses `true` or `false`.
    Switch,
}

/// Converts between a value of type `T` and its command-line form.
pub(super) trait Syntax<T> {
    const KIND: Kind = Kind::Text;

    /// The error message omits the option's name.
    fn parse(&self, text: &str) -> Result<T, String>;

    /// Returns a text that `parse` accepts.
    fn format(&self, value: &T) -> String;

    /// The words that `--help` and the completions suggest.
    fn choices(&self) -> Vec<&'static str> {
        Vec::new()
    }
}

/// `yes` or `no`.
pub(super) struct Switch;

impl Syntax<bool> for Switch {
    const KIND: Kind = Kind::Switch;

    fn parse(&self, text: &str) -> Result<bool, String> {
        match text {
            "yes" => Ok(true),
            "no" => Ok(false),
            _ => Err(format!("`{text}` is neither yes nor no")),
        }
    }

    fn format(&self, on: &bool) -> String {
        if *on { "yes" } else { "no" }.to_owned()
    }

    fn choices(&self) -> Vec<&'static str> {
        vec!["yes", "no"]
    }
}

/// One of these words.
pub(super) struct Choice<T: 'static>(pub(super) &'static [(&'static str, T)]);

impl<T: Copy + PartialEq> Syntax<T> for Choice<T> {
    fn parse(&self, text: &str) -> Result<T, String> {
        match self.0.iter().find(|(word, _)| *word == text) {
            Some((_, value)) => Ok(*value),
            None => Err(format!("`{text}` is not one of {}", self.choices().join(", "))),
        }
    }

    fn format(&self, value: &T) -> String {
        let found = self.0.iter().find(|(_, known)| known == value);
        found.map_or("", |(word, _)| word).to_owned()
    }

    fn choices(&self) -> Vec<&'static str> {
        self.0.iter().map(|(word, _)| *word).collect()
    }
}

/// An integer from a minimum to a maximum.
pub(super) struct Number<T>(pub(super) T, pub(super) T);

impl<T: FromStr + PartialOrd + Display> Syntax<T> for Number<T> {
    fn parse(&self, text: &str) -> Result<T, String> {
        let Number(min, max) = self;
        // `parse` alone would accept a leading plus sign.
        let digits = text.bytes().all(|byte| byte.is_ascii_digit());
        text.parse()
            .ok()
            .filter(|number| digits && (min..=max).contains(&number))
            .ok_or_else(|| format!("`{text}` is not an integer from {min} to {max}"))
    }

    fn format(&self, number: &T) -> String {
        number.to_string()
    }
}

/// A number of bytes from a minimum to a maximum, with an optional unit.
pub(super) struct Size(pub(super) u64, pub(super) u64);

impl<T: TryFrom<u64> + Display> Syntax<T> for Size {
    fn parse(&self, text: &str) -> Result<T, String> {
        let bytes = parse_size(text)?;
        if !(self.0..=self.1).contains(&bytes) {
            let (min, max) = (format_size(self.0), format_size(self.1));
            return Err(format!("`{text}` is not between {min} and {max}"));
        }
        T::try_from(bytes).map_err(|_| format!("`{text}` is too large for this machine"))
    }

    fn format(&self, bytes: &T) -> String {
        bytes.to_string()
    }
}

/// A size, alone or as Redis's `normal SIZE 0 0`. `CONFIG GET *` shows that form, and scripts set what they have read.
pub(super) struct NormalClass(pub(super) Size);

impl Syntax<usize> for NormalClass {
    fn parse(&self, text: &str) -> Result<usize, String> {
        let size = text
            .strip_prefix("normal ")
            .and_then(|rest| rest.strip_suffix(" 0 0"));
        self.0.parse(size.unwrap_or(text))
    }

    fn format(&self, bytes: &usize) -> String {
        self.0.format(bytes)
    }
}

/// Whole seconds.
pub(super) struct Seconds;

impl Syntax<Duration> for Seconds {
    fn parse(&self, text: &str) -> Result<Duration, String> {
        Number(0, u32::MAX.into()).parse(text).map(Duration::from_secs)
    }

    fn format(&self, duration: &Duration) -> String {
        duration.as_secs().to_string()
    }
}

/// A password.
pub(super) struct Password;

impl Syntax<Secret> for Password {
    const KIND: Kind = Kind::Secret;

    fn parse(&self, text: &str) -> Result<Secret, String> {
        Secret::parse(text)
    }

    fn format(&self, secret: &Secret) -> String {
        secret.expose().to_owned()
    }
}

/// A word that means `None`, or a value in another syntax.
pub(super) struct Or<S>(pub(super) &'static str, pub(super) S);

impl<T, S: Syntax<T>> Syntax<Option<T>> for Or<S> {
    const KIND: Kind = S::KIND;

    fn parse(&self, text: &str) -> Result<Option<T>, String> {
        let Or(none, syntax) = self;
        if text == *none {
            return Ok(None);
        }
        syntax.parse(text).map(Some).map_err(|error| match *none {
            "" => error,
            _ => format!("{error}, or {none}"),
        })
    }

    fn format(&self, value: &Option<T>) -> String {
        value
            .as_ref()
            .map_or_else(|| self.0.to_owned(), |value| self.1.format(value))
    }
}

/// A function that parses and validates a value.
type Parser<T> = fn(&str) -> Result<T, String>;

/// A value that the function accepts.
pub(super) struct Text<T>(pub(super) Parser<T>);

impl<T: Display> Syntax<T> for Text<T> {
    fn parse(&self, text: &str) -> Result<T, String> {
        self.0(text)
    }

    fn format(&self, value: &T) -> String {
        value.to_string()
    }
}

/// A list with commas that the function accepts.
pub(super) struct List<T>(pub(super) Parser<Vec<T>>);

impl<T: Display> Syntax<Vec<T>> for List<T> {
    fn parse(&self, text: &str) -> Result<Vec<T>, String> {
        self.0(text)
    }

    fn format(&self, values: &Vec<T>) -> String {
        values.iter().map(T::to_string).collect::<Vec<_>>().join(",")
    }
}

/// A path that the function accepts.
pub(super) struct Path(pub(super) Parser<PathBuf>);

impl Syntax<PathBuf> for Path {
    fn parse(&self, text: &str) -> Result<PathBuf, String> {
        self.0(text)
    }

    fn format(&self, path: &PathBuf) -> String {
        path.display().to_string()
    }
}

pub(super) fn not_empty(text: &str) -> Result<PathBuf, String> {
    if text.is_empty() {
        return Err("the path must not be empty".to_owned());
    }
    Ok(text.into())
}

pub(super) fn printable(text: &str) -> Result<PathBuf, String> {
    // A leading zero byte would name an abstract socket, which has no permissions.
    if text.contains(char::is_control) {
        return Err("the path contains a control character".to_owned());
    }
    Ok(text.into())
}

pub(super) fn date(text: &str) -> Result<Date, String> {
    // The parser also accepts other forms, such as a date with a time.
    let date = text.parse().ok().filter(|date: &Date| date.to_string() == text);
    date.ok_or_else(|| format!("`{text}` is not a date of the form YYYY-MM-DD"))
}

pub(super) fn ip_address(text: &str) -> Result<IpAddr, String> {
    without_brackets(text)
        .parse()
        .map_err(|_| format!("`{}` is not an IP address", shown(text)))
}

pub(super) fn address(text: &str) -> Result<Address, String> {
    text.parse()
        .map_err(|error| format!("`{}`: {error}", shown(text)))
}

pub(super) fn host(text: &str) -> Result<String, String> {
    if !text.is_empty() {
        Address::new(text, "1").map_err(|error| format!("`{}`: {error}", shown(text)))?;
    }
    Ok(without_brackets(text).to_owned())
}

pub(super) fn user_name(text: &str) -> Result<String, String> {
    if text.contains(|c: char| c == ' ' || c.is_control()) {
        return Err("a user name cannot contain spaces or control characters".to_owned());
    }
    Ok(text.to_owned())
}
