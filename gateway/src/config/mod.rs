//! Reads the command line and the TOML file. The file's entries become flags, so both have one parser.

mod options;
mod values;

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{ArgMatches, CommandFactory, Parser};
use idem_client::ServerAddress;
use idem_options::toml::{self, Entry, Words};
use idem_options::{file, generate, without_secrets};

pub(crate) use self::options::Options;
pub(crate) use self::values::{CreatedAt, PrincipalSource, Scope};

pub(crate) enum Invocation {
    Run(Box<Options>),
    /// The output of `--generate`.
    Print(String),
}

/// Why the gateway has no options.
#[derive(Debug)]
pub(crate) enum Invalid {
    /// The command line is wrong by itself. clap also reports `--help` and `--version` in this way.
    Flags(clap::Error),
    /// The file is wrong.
    Configuration(clap::Error),
}

impl Invalid {
    pub(crate) fn error(&self) -> &clap::Error {
        let (Invalid::Flags(error) | Invalid::Configuration(error)) = self;
        error
    }
}

/// `arguments` begin with the program's name.
pub(crate) fn parse(mut arguments: Vec<OsString>) -> Result<Invocation, Invalid> {
    let of_flags = |error| Invalid::Flags(without_secrets(error));
    let of_configuration = |error| Invalid::Configuration(without_secrets(error));
    let invalid =
        |message: String| of_configuration(Options::command().error(ErrorKind::ValueValidation, message));
    // The file may have the required options.
    let flags =
        Options::command().mut_args(|arg| arg.required(false).requires(clap::builder::Resettable::Reset));
    let flags = flags.try_get_matches_from(&arguments).map_err(of_flags)?;
    if let Some(what) = flags.get_one::<String>("generate") {
        let text = generate(Options::command(), what).expect("clap has checked the word");
        return Ok(Invocation::Print(text));
    }
    let options = match flags.get_one::<PathBuf>("config") {
        Some(path) => {
            let from_file =
                read_file(path, &flags).map_err(|reason| invalid(format!("{}: {reason}", path.display())))?;
            arguments.extend(from_file);
            Options::try_parse_from(arguments).map_err(of_configuration)?
        }
        None => Options::try_parse_from(arguments).map_err(of_flags)?,
    };
    check(&options)
        .map_err(str::to_owned)
        .and_then(|()| check_store(&options))
        .map_err(|reason| {
            let error = Options::command().error(ErrorKind::ValueValidation, &reason);
            match is_error_of_flags(&reason, &options) {
                true => of_flags(error),
                false => of_configuration(error),
            }
        })?;
    Ok(Invocation::Run(Box::new(options)))
}

/// Whether the command line has caused an error about the options' values. Each such `message` names its options as flags.
pub(crate) fn is_error_of_flags(message: &str, options: &Options) -> bool {
    let is_named = |argument: OsString| {
        let argument = argument.to_string_lossy();
        let flag = argument.split('=').next().unwrap_or_default();
        flag.starts_with("--") && message.split([' ', ':', ',']).any(|word| word == flag)
    };
    options.config.is_none() || std::env::args_os().any(is_named)
}

/// clap would quote an invalid URL, which may have a password.
fn check_store(options: &Options) -> Result<(), String> {
    for url in &options.store {
        url.into_client().map_err(|error| format!("--store: {error}"))?;
    }
    Ok(())
}

/// Returns the entries of the file as flags, except those that the command line sets.
fn read_file(path: &Path, flags: &ArgMatches) -> Result<Vec<OsString>, String> {
    let text = file::read(path).map_err(|error| error.to_string())?;
    let (command, mut arguments) = (Options::command(), Vec::new());
    let find = |name: &str| {
        let mut options = command.get_arguments();
        options.find(|option| option.get_long() == Some(name) && !matches!(name, "config" | "generate"))
    };
    for Entry { name, line, value } in toml::parse(&text, |name| find(name).is_some())? {
        let error = |problem| format!("line {line}: `{name}` {problem}");
        let option = find(&name).ok_or_else(|| error("is not an option; see --help"))?;
        if flags.value_source(option.get_id().as_str()) == Some(ValueSource::CommandLine) {
            continue;
        }
        let words = match value {
            // Without a flag, the default would apply.
            Some(Words::List(words)) if words.is_empty() && name == "release-status" => {
                vec!["none".to_owned()]
            }
            Some(Words::List(words)) => words,
            Some(Words::One(word)) => vec![word],
            None => return Err(error("must be a string, an integer, a boolean or a list of them")),
        };
        arguments.extend(words.iter().map(|word| format!("--{name}={word}").into()));
    }
    Ok(arguments)
}

/// Checks the options against each other.
fn check(options: &Options) -> Result<(), &'static str> {
    if matches!(options.principal, PrincipalSource::Header(_)) && options.trusted_proxies.is_empty() {
        return Err(
            "--principal header=NAME needs --trusted-proxies, because any client can send that header",
        );
    }
    if matches!(options.scope, Scope::Header(_)) && !matches!(options.principal, PrincipalSource::AuthUrl(_))
    {
        return Err(
            "--scope header=NAME reads the answer of the auth-url, so it needs --principal auth-url=URL",
        );
    }
    if options.allow_plaintext && options.encryption_key_file.is_none() {
        return Err("--allow-plaintext needs --encryption-key-file");
    }
    if options.created_at.is_some() && options.keep_unresolved == Some(false) {
        return Err("--created-at excludes --keep-unresolved no");
    }
    if options.repeatable && options.keep_unresolved == Some(false) {
        return Err(
            "--repeatable excludes --keep-unresolved no, because an expired key could run after --repeat-for-ms",
        );
    }
    if options.repeat_for.is_some() && !options.repeatable {
        return Err("--repeat-for-ms needs --repeatable");
    }
    if options.store.len() > 1 && options.cluster_name.is_none() && !options.store_shards {
        return Err("several --store addresses need --cluster-name or --store-shards");
    } else if options.cluster_name.is_some() && options.store_shards {
        return Err("--cluster-name and --store-shards exclude each other");
    }
    Ok(())
}
