//! The command line. The parser, help, completions and man page are all generated from [`OPTIONS`].

use std::ffi::OsString;
use std::path::PathBuf;

use clap::builder::{PossibleValue, StringValueParser, TypedValueParser};
use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{Arg, ArgAction, Command, value_parser};
use idem_replica::Address;

use super::Options;
use super::error::ConfigError;
use super::table::{Kind, OPTIONS};

/// The options that `-h` shows: those of the first deployment.
const ESSENTIAL: &[&str] = &[
    "dev",
    "config",
    "bind",
    "port",
    "dir",
    "maxmemory",
    "replicaof",
    "cluster-nodes",
    "cluster-name",
    "announce",
    "cluster-secret-file",
    "users-file",
    "metrics-port",
];

/// The definition of the command line.
pub fn command() -> Command {
    let mut command = Command::new("idemd")
        .version(env!("CARGO_PKG_VERSION"))
        .about("A durable idempotency server that speaks the Redis protocol")
        .after_long_help(after_help())
        .arg(Arg::new("dev").long("dev").action(ArgAction::SetTrue).help(
            "Start a server for development: port 7379, small files, no horizon, and a temporary directory that is \
             deleted when the server stops. Excludes --dir, --config, replicas and clusters",
        ))
        .arg(
            Arg::new("config")
                .long("config")
                .value_name("FILE")
                .value_parser(value_parser!(PathBuf))
                .help("Read options from this TOML file; flags override the file [default: none]"),
        );
    for row in OPTIONS {
        let default = if row.default.is_empty() {
            "none"
        } else {
            row.default
        };
        let mut arg = Arg::new(row.name)
            .long(row.name)
            .help_heading(row.group)
            .value_name(row.value)
            .value_parser(SuggestChoices((row.choices)()))
            .allow_negative_numbers(true)
            .help(format!("{} [default: {default}]", row.help));
        if row.kind == Kind::Switch {
            arg = arg
                .num_args(0..=1)
                .default_missing_value("yes")
                .require_equals(false);
        }
        command = command.arg(arg);
    }
    command = command.arg(
        Arg::new("generate")
            .long("generate")
            .value_name("WHAT")
            .value_parser(idem_options::GENERATE_WORDS)
            .help("Print shell completions or the man page to stdout and exit"),
    );
    command.mut_args(idem_options::short_help(ESSENTIAL))
}

/// A clap parser that suggests choices but accepts any string. The option's syntax does the validation.
#[derive(Clone, Debug)]
struct SuggestChoices(Vec<&'static str>);

impl TypedValueParser for SuggestChoices {
    type Value = String;

    fn parse_ref(
        &self,
        command: &clap::Command,
        arg: Option<&clap::Arg>,
        value: &std::ffi::OsStr,
    ) -> Result<String, clap::Error> {
        StringValueParser::new().parse_ref(command, arg, value)
    }

    fn possible_values(&self) -> Option<Box<dyn Iterator<Item = PossibleValue> + '_>> {
        if self.0.is_empty() {
            return None;
        }
        Some(Box::new(self.0.iter().map(|word| PossibleValue::new(*word))))
    }
}

fn after_help() -> String {
    let fixed: Vec<&str> = OPTIONS
        .iter()
        .filter(|row| !row.at_run_time)
        .map(|row| row.name)
        .collect();
    format!(
        "Sizes use Redis's units: 1000, 64kb, 16mb, 1gb.\n\n\
         CONFIG SET changes options at run time, except: {}. Only the --config file lasts beyond a restart.\n\n\
         The server prints one line to stdout when it is ready. All other output goes to stderr.\n\n\
         Exit codes: 0 clean shutdown, 1 failure at run time, 2 configuration error, 3 data directory \
         refused by recovery, 4 data directory locked by another process, 64 a wrong flag.",
        fixed.join(", ")
    )
}

/// The error for `--option host port`, which is Redis's form of an address. clap would only call the port unexpected.
fn split_address_error(words: &[OsString]) -> Option<clap::Error> {
    let [flag, host, port] = words else {
        return None;
    };
    let name = flag.to_str()?.strip_prefix("--")?;
    OPTIONS
        .iter()
        .find(|row| row.name == name && row.value == "HOST:PORT")?;
    let address = Address::new(host.to_str()?, port.to_str()?).ok()?;
    let message = format!("--{name} takes one value of the form HOST:PORT; write `--{name} {address}`");
    Some(command().error(ErrorKind::TooManyValues, message))
}

/// The error for `idemd FILE`, which is how `redis-server` takes its configuration.
fn config_file_error(first: &OsString) -> Option<clap::Error> {
    let file = first.to_str().filter(|word| !word.starts_with('-'))?;
    let file = idem_options::shown(file);
    let message = format!("unexpected argument '{file}'; for a configuration file, write `--config {file}`");
    Some(command().error(ErrorKind::UnknownArgument, message))
}

/// The parsed command line, not yet applied.
pub struct Flags {
    matches: clap::ArgMatches,
}

impl Flags {
    /// Parses `arguments`, which start with the program name.
    ///
    /// # Errors
    /// A flag is unknown or lacks its value. clap also reports `--help` and `--version` as errors.
    pub fn parse<I, T>(arguments: I) -> Result<Flags, clap::Error>
    where
        I: IntoIterator<Item = T>,
        T: Into<OsString> + Clone,
    {
        let arguments: Vec<OsString> = arguments.into_iter().map(Into::into).collect();
        let matches = command().try_get_matches_from(&arguments).map_err(|error| {
            let specific = arguments.windows(3).find_map(split_address_error);
            specific
                .or_else(|| config_file_error(arguments.get(1)?))
                .filter(|_| error.kind() == ErrorKind::UnknownArgument)
                .unwrap_or_else(|| idem_options::without_secrets(error))
        })?;
        Ok(Flags { matches })
    }

    /// The output of `--generate`.
    pub fn generate(&self) -> Option<String> {
        let what = self.matches.get_one::<String>("generate")?;
        idem_options::generate(command(), what)
    }

    /// Whether the command line has the flag `--name`, which must be a known one.
    pub(crate) fn has(&self, name: &str) -> bool {
        self.matches.value_source(name) == Some(ValueSource::CommandLine)
    }

    /// The configuration file.
    pub fn config(&self) -> Option<&PathBuf> {
        self.matches.get_one::<PathBuf>("config")
    }

    /// Applies the flags to `options`.
    ///
    /// # Errors
    /// A value is invalid.
    pub fn apply(&self, options: &mut Options) -> Result<(), ConfigError> {
        for row in OPTIONS {
            if let Some(text) = self.matches.get_one::<String>(row.name) {
                (row.set)(options, text)
                    .map_err(|what| ConfigError::new(format!("--{}: {what}", row.name)))?;
            }
        }
        Ok(())
    }
}
