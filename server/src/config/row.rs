//! The row type of the [option table](super::table), and the macro that builds the table.

use super::secret::REDACTED;
use super::syntax::{Kind, Syntax};

/// CONFIG SET may change the option.
pub(super) const MUTABLE: bool = true;
/// Only a restart changes the option.
pub(super) const IMMUTABLE: bool = false;

/// The definition of one field of the options `O`.
pub struct Row<O> {
    /// Name on the command line (after `--`), in the file and for CONFIG.
    pub name: &'static str,
    /// The heading in the help and in the manual.
    pub group: &'static str,
    /// The placeholder for the value in the help.
    pub value: &'static str,
    /// The default in command-line form.
    pub default: &'static str,
    /// The text for `--help`.
    pub help: &'static str,
    /// The type of the value.
    pub kind: Kind,
    /// Whether CONFIG SET may change the option.
    pub at_run_time: bool,
    /// The values that the option accepts; empty if it is not enumerated.
    pub choices: fn() -> Vec<&'static str>,
    /// Parses and sets the value. The error message omits the option's name.
    pub set: fn(&mut O, &str) -> Result<(), String>,
    /// Formats the value so that `set` accepts it. Sizes are in bytes, as in Redis.
    pub get: fn(&O) -> String,
}

impl<O> Row<O> {
    /// A value of this option as CONFIG GET shows it: a secret is redacted, unless it is empty.
    pub fn shown<'v>(&self, value: &'v str) -> &'v str {
        if self.kind == Kind::Secret && !value.is_empty() {
            REDACTED
        } else {
            value
        }
    }
}

/// Defines `Options`, its `Default` and `OPTIONS`. The [table](super::table) describes an entry.
///
/// `shared` lists the fields that consist of several options. They start with their type's default.
macro_rules! options {
    (
        shared { $(#[$shared_doc:meta] $shared:ident: $shared_type:ty,)* }
        $(group $group:literal { $(
            $(#[doc = $help:literal])+
            $name:literal $value:literal, default $default:literal, $at_run_time:ident
                => $field:ident $(.$part:ident)? $(: $type:ty)? as $syntax:expr;
        )* })*
    ) => {
        /// The settings of one server. Each value is valid on its own; [`check`](super::check) validates combinations.
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub struct Options {
            $(#[$shared_doc] pub $shared: $shared_type,)*
            $($($(#[doc = concat!("The option `", $name, "`.")] pub $field: $type,)?)*)*
        }

        impl Default for Options {
            fn default() -> Self {
                Options {
                    $($shared: <$shared_type>::default(),)*
                    $($($($field: Syntax::<$type>::parse(&$syntax, $default).expect("the default is valid"),)?)*)*
                }
            }
        }

        /// All options, in the order of the help.
        pub const OPTIONS: &[OptionRow] = &[$($(OptionRow {
            name: $name,
            group: $group,
            value: $value,
            default: $default,
            help: concat!($($help),+).trim_ascii_start(),
            kind: kind(&$syntax, |options: &Options| &options.$field$(.$part)?),
            at_run_time: $at_run_time,
            choices: || choices(&$syntax, |options: &Options| &options.$field$(.$part)?),
            set: |options, text| $syntax.parse(text).map(|value| options.$field$(.$part)? = value),
            get: |options| $syntax.format(&options.$field$(.$part)?),
        },)*)*];
    };
}
pub(super) use options;

// The unused argument of these two functions gives the compiler the field's type.

pub(super) const fn kind<O, T, S: Syntax<T>>(_: &S, _field: fn(&O) -> &T) -> Kind {
    S::KIND
}

pub(super) fn choices<O, T>(syntax: &impl Syntax<T>, _field: fn(&O) -> &T) -> Vec<&'static str> {
    syntax.choices()
}
