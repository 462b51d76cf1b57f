//! Reads the command line and the TOML file. The file's entries become flags, so both have one parser.

mod options;
mod origin;
mod values;

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{ArgMatches, Command, CommandFactory, Parser};
use idem_client::ServerAddress;
use idem_options::toml::{self, Entry, Words};
use idem_options::{file, generate, without_secrets};

pub(crate) use self::options::Options;
use self::origin::{FileLine, Origins};
pub(crate) use self::origin::{Origin, WrongOption};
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
    let invalid = |message: String| Options::command().error(ErrorKind::ValueValidation, message);
    let flags = partial_command()
        .try_get_matches_from(&arguments)
        .map_err(of_flags)?;
    if let Some(what) = flags.get_one::<String>("generate") {
        let text = generate(Options::command(), what).expect("clap has checked the word");
        return Ok(Invocation::Print(text));
    }
    let options = match flags.get_one::<PathBuf>("config") {
        Some(path) => {
            let (from_file, origins) = read_file(path, &flags)
                .map_err(|reason| of_configuration(invalid(format!("{}: {reason}", path.display()))))?;
            arguments.extend(from_file);
            let mut options = Options::try_parse_from(arguments).map_err(of_configuration)?;
            options.origins = origins;
            options
        }
        None => Options::try_parse_from(arguments).map_err(of_flags)?,
    };
    check(&options).map_err(|wrong| match options.origins.of(&wrong) {
        Origin::CommandLine => of_flags(invalid(wrong.message)),
        Origin::File(line) => of_configuration(invalid(format!("{line}: {}", wrong.message))),
    })?;
    Ok(Invocation::Run(Box::new(options)))
}

/// Checks the values of some options. Another source may have the required ones.
fn partial_command() -> Command {
    Options::command().mut_args(|arg| arg.required(false).requires(clap::builder::Resettable::Reset))
}

/// Returns the entries of the file as flags, except those that the command line sets.
fn read_file(path: &Path, flags: &ArgMatches) -> Result<(Vec<OsString>, Origins), String> {
    let text = file::read(path).map_err(|error| error.to_string())?;
    let (command, mut arguments, mut origins) = (Options::command(), Vec::new(), Origins::default());
    let mut one_option = partial_command().no_binary_name(true);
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
        let own_flags = Vec::from_iter(
            words
                .iter()
                .map(|word| OsString::from(format!("--{name}={word}"))),
        );
        one_option
            .try_get_matches_from_mut(&own_flags)
            .map_err(|error| format!("line {line}: {}", reason(without_secrets(error))))?;
        arguments.extend(own_flags);
        let path = path.to_owned();
        origins.0.insert(name, FileLine { path, line });
    }
    Ok((arguments, origins))
}

/// The message of `error`, without the label and the usage that clap prints around it.
fn reason(error: clap::Error) -> String {
    let text = error.to_string();
    let first_paragraph = text.split("\n\n").next().unwrap_or_default();
    first_paragraph.trim_start_matches("error: ").to_owned()
}

/// Checks the options against each other, and the addresses of the store.
fn check(options: &Options) -> Result<(), WrongOption> {
    let wrong = |names, message: &str| Err(WrongOption::new(names, message));
    if matches!(options.principal, PrincipalSource::Header(_)) && options.trusted_proxies.is_empty() {
        return wrong(
            &["principal", "trusted-proxies"],
            "--principal header=NAME needs --trusted-proxies, because any client can send that header",
        );
    }
    if matches!(options.scope, Scope::Header(_)) && !matches!(options.principal, PrincipalSource::AuthUrl(_))
    {
        return wrong(
            &["scope", "principal"],
            "--scope header=NAME reads the answer of the auth-url, so it needs --principal auth-url=URL",
        );
    }
    if options.allow_plaintext && options.encryption_key_file.is_none() {
        return wrong(
            &["allow-plaintext"],
            "--allow-plaintext needs --encryption-key-file",
        );
    }
    if options.created_at.is_some() && options.keep_unresolved == Some(false) {
        return wrong(
            &["created-at", "keep-unresolved"],
            "--created-at excludes --keep-unresolved no",
        );
    }
    if options.repeatable && options.keep_unresolved == Some(false) {
        return wrong(
            &["repeatable", "keep-unresolved"],
            "--repeatable excludes --keep-unresolved no, because an expired key could run after --repeat-for-ms",
        );
    }
    if options.repeat_for.is_some() && !options.repeatable {
        return wrong(
            &["repeat-for-ms", "repeatable"],
            "--repeat-for-ms needs --repeatable",
        );
    }
    if options.store.len() > 1 && options.cluster_name.is_none() && !options.store_shards {
        return wrong(
            &["store", "store-shards"],
            "several --store addresses need --cluster-name or --store-shards",
        );
    } else if options.cluster_name.is_some() && options.store_shards {
        return wrong(
            &["cluster-name", "store-shards"],
            "--cluster-name and --store-shards exclude each other",
        );
    }
    // clap would quote an invalid URL, which may have a password.
    for url in &options.store {
        url.into_client()
            .map_err(|error| WrongOption::new(&["store"], format!("--store: {error}")))?;
    }
    Ok(())
}
