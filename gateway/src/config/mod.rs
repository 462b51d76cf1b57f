//! Reads the command line and the TOML file. The file's entries become flags, so both have one parser.

mod options;
mod values;

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::parser::ValueSource;
use clap::{ArgMatches, Command, CommandFactory, Parser};
use toml_edit::{Document, Value};

pub(crate) use self::options::Options;
pub(crate) use self::values::{PrincipalSource, Scope};

pub(crate) enum Invocation {
    Run(Box<Options>),
    /// The output of `--generate`.
    Print(Vec<u8>),
}

/// `arguments` begin with the program's name. clap also reports `--help` and `--version` as errors.
pub(crate) fn parse(arguments: Vec<OsString>) -> Result<Invocation, clap::Error> {
    read(arguments).map_err(|mut error| {
        // clap quotes what it rejects, and a URL may have a password or a token.
        let may_be_url = |text: String| text.contains(['@', '?']) || text.contains("://");
        for kind in [ContextKind::InvalidArg, ContextKind::InvalidValue] {
            if error.get(kind).is_some_and(|text| may_be_url(text.to_string())) {
                error.insert(kind, ContextValue::String("(not shown)".to_owned()));
            }
        }
        error
    })
}

fn read(mut arguments: Vec<OsString>) -> Result<Invocation, clap::Error> {
    let invalid = |message: String| Options::command().error(ErrorKind::ValueValidation, message);
    // The file may have the required options.
    let flags =
        Options::command().mut_args(|arg| arg.required(false).requires(clap::builder::Resettable::Reset));
    let flags = flags.try_get_matches_from(&arguments)?;
    if let Some(what) = flags.get_one::<String>("generate") {
        return Ok(Invocation::Print(generate(what)));
    }
    if let Some(path) = flags.get_one::<PathBuf>("config") {
        let from_file =
            read_file(path, &flags).map_err(|reason| invalid(format!("{}: {reason}", path.display())))?;
        arguments.extend(from_file);
    }
    let options = Options::try_parse_from(arguments)?;
    check(&options).map_err(|reason| invalid(reason.to_owned()))?;
    Ok(Invocation::Run(Box::new(options)))
}

/// Returns the entries of the file as flags, except those that the command line sets.
fn read_file(path: &Path, flags: &ArgMatches) -> Result<Vec<OsString>, String> {
    let text = std::fs::read_to_string(path).map_err(|error| error.to_string())?;
    // The error's own text quotes the line, which may have a password.
    let document = Document::parse(text.as_str()).map_err(|error| {
        let before = text.bytes().take(error.span().map_or(0, |span| span.start));
        format!(
            "line {}: {}",
            before.filter(|byte| *byte == b'\n').count() + 1,
            error.message()
        )
    })?;
    let (command, mut arguments) = (Options::command(), Vec::new());
    for (name, item) in document.iter() {
        let option = command
            .get_arguments()
            .find(|option| option.get_long() == Some(name) && !matches!(name, "config" | "generate"))
            .ok_or_else(|| format!("`{name}` is not an option; see --help"))?;
        if flags.value_source(option.get_id().as_str()) == Some(ValueSource::CommandLine) {
            continue;
        }
        let values = match item.as_value() {
            // Without a flag, the default would apply.
            Some(Value::Array(values)) if values.is_empty() && name == "release-status" => {
                vec![Some("none".to_owned())]
            }
            Some(Value::Array(values)) => values.iter().map(scalar).collect(),
            value => vec![value.and_then(scalar)],
        };
        for value in values {
            let value = value.ok_or_else(|| {
                format!("`{name}` must be a string, an integer, a boolean or a list of them")
            })?;
            arguments.push(format!("--{name}={value}").into());
        }
    }
    Ok(arguments)
}

fn scalar(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.value().clone()),
        Value::Integer(number) => Some(number.value().to_string()),
        Value::Boolean(switch) => Some(switch.value().to_string()),
        _ => None,
    }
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
    if options.store.len() > 1 && options.cluster_name.is_none() && !options.store_shards {
        return Err("several --store addresses need --cluster-name or --store-shards");
    } else if options.cluster_name.is_some() && options.store_shards {
        return Err("--cluster-name and --store-shards exclude each other");
    }
    Ok(())
}

fn generate(what: &str) -> Vec<u8> {
    let (mut command, mut text): (Command, _) = (Options::command(), Vec::new());
    match what
        .strip_prefix("completions-")
        .and_then(|shell| shell.parse::<clap_complete::Shell>().ok())
    {
        Some(shell) => clap_complete::generate(shell, &mut command, "idem-gateway", &mut text),
        None => clap_mangen::Man::new(command)
            .render(&mut text)
            .expect("a vector accepts every write"),
    }
    text
}
