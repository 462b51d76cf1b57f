//! The replies of `COMMAND` and its subcommands, generated from the table in the layout of Redis 7.2.
//!
//! The replies are not cached, because a client asks only once per connection. Lists are in table order.

use super::flags::{Categories, Flags};
use super::keys;
use super::route::Route;
use super::spec::{CommandSpec, KeySpec, SubcommandId, SubcommandSpec};
use super::table::{all, lookup};
use crate::resp::Args;
use crate::resp::encode::Reply;

/// `COMMAND`: the entries of all commands.
pub fn command_reply<'a>() -> Reply<'a> {
    Reply::Array(all().iter().map(entry).collect())
}

/// `COMMAND INFO [name …]`: one entry per name, or null for an unknown name. Without names, lists all commands.
/// `container|subcommand` selects a subcommand.
pub fn command_info_reply<'a>(names: Args<'_>) -> Reply<'a> {
    if names.is_empty() {
        return command_reply();
    }
    Reply::Array(
        names
            .iter()
            .map(|name| match by_full_name(name) {
                None => Reply::Null,
                Some(Route {
                    spec,
                    subcommand: None,
                }) => entry(spec),
                Some(Route {
                    spec,
                    subcommand: Some(sub),
                }) => sub_entry(spec, sub),
            })
            .collect(),
    )
}

/// `COMMAND DOCS [name …]`: a map from names to descriptions. Unknown names are omitted.
pub fn command_docs_reply<'a>(names: Args<'_>) -> Reply<'a> {
    if names.is_empty() {
        return Reply::Map(
            all()
                .iter()
                .map(|spec| (Reply::text(spec.name), docs(spec)))
                .collect(),
        );
    }
    let described = |route: Route| {
        let docs = match route.subcommand {
            None => docs(route.spec),
            Some(sub) => sub_docs(route.spec, sub),
        };
        (Reply::text(route.full_name()), docs)
    };
    Reply::Map(names.iter().filter_map(by_full_name).map(described).collect())
}

/// `COMMAND COUNT`: subcommands do not count.
pub fn command_count<'a>() -> Reply<'a> {
    Reply::Int(i64::try_from(all().len()).unwrap_or(i64::MAX))
}

/// `COMMAND GETKEYS command [arg …]`. `call` holds the arguments after `GETKEYS`.
///
/// The reply is a flat list of slices to save memory: a call can have half a million keys.
pub fn command_getkeys(call: Args<'_>) -> Reply<'_> {
    match resolve_for_getkeys(call) {
        Ok(spec) => Reply::Bulks(keys::keys(spec, call).collect()),
        Err(text) => Reply::error(text),
    }
}

/// Resolves a call with the error texts of `COMMAND GETKEYS`.
fn resolve_for_getkeys(call: Args<'_>) -> Result<&'static CommandSpec, &'static str> {
    const UNKNOWN: &str = "ERR Invalid command specified";
    let spec = lookup(call.name()).ok_or(UNKNOWN)?;
    let sub = match spec.subcommand_word(call) {
        Some(word) => match spec.subcommand(word) {
            // IDEM's key position does not depend on the action.
            None if spec.subcommand_at == 1 => return Err(UNKNOWN),
            sub => sub,
        },
        None => None,
    };
    if spec.keys_of(sub).first == 0 || sub.is_some_and(|sub| sub.id == SubcommandId::IdemHelp) {
        return Err("ERR The command has no key arguments");
    }
    let arity_ok = sub.map_or_else(|| spec.arity_ok(call.len()), |sub| sub.arity_ok(call.len()));
    if !arity_ok {
        return Err("ERR Invalid number of arguments specified for command");
    }
    Ok(spec)
}

/// `CONTAINER HELP`: a syntax line and a summary line for each subcommand.
pub fn help_reply<'a>(spec: &'static CommandSpec) -> Reply<'a> {
    let name = spec.name.to_ascii_uppercase();
    let intro = match spec.subcommand_at {
        1 => format!("{name} <subcommand> [<arg> [value] [opt] ...]. Subcommands are:"),
        _ => format!("{name} key <action> [<arg> ...]. Actions are:"),
    };
    let mut lines = vec![Reply::Owned(intro.into_bytes())];
    for sub in spec.subcommands {
        let call = format!("{} {}", sub.name().to_ascii_uppercase(), sub.syntax);
        lines.push(Reply::Owned(call.trim_end().as_bytes().to_vec()));
        lines.push(Reply::Owned(format!("    {}", sub.summary).into_bytes()));
    }
    Reply::Array(lines)
}

/// Looks up a name such as `get` or `client|setname`, ignoring case.
fn by_full_name(name: &[u8]) -> Option<Route> {
    let Some(bar) = name.iter().position(|&byte| byte == b'|') else {
        return lookup(name).map(|spec| Route {
            spec,
            subcommand: None,
        });
    };
    let spec = lookup(name.get(..bar)?)?;
    let sub = spec.subcommand(name.get(bar + 1..)?)?;
    Some(Route {
        spec,
        subcommand: Some(sub),
    })
}

fn entry<'a>(spec: &CommandSpec) -> Reply<'a> {
    // Clients expect subcommands in argument 1, so IDEM's actions are hidden.
    let shown = if spec.subcommand_at == 1 {
        spec.subcommands
    } else {
        &[]
    };
    entry_array(
        (spec.name, spec.arity, spec.flags, spec.categories),
        spec.tips,
        &spec.keys,
        shown.iter().map(|sub| sub_entry(spec, sub)).collect(),
    )
}

fn sub_entry<'a>(spec: &CommandSpec, sub: &'static SubcommandSpec) -> Reply<'a> {
    entry_array(
        (sub.full_name, sub.arity, sub.flags, sub.categories),
        sub.tips,
        spec.keys_of(Some(sub)),
        Vec::new(),
    )
}

/// The ten elements of an entry: name, arity, flags, first key, last key, step, categories, tips, key specifications,
/// subcommands.
fn entry_array<'a>(
    (name, arity, flags, categories): (&'static str, i16, Flags, Categories),
    tips: &'static [&'static str],
    keys: &KeySpec,
    subcommands: Vec<Reply<'a>>,
) -> Reply<'a> {
    Reply::Array(vec![
        Reply::text(name),
        Reply::Int(arity.into()),
        Reply::Set(flags.names().map(Reply::Simple).collect()),
        Reply::Int(keys.first.into()),
        Reply::Int(keys.last.into()),
        Reply::Int((keys.first != 0).into()),
        Reply::Set(categories.names().map(Reply::Simple).collect()),
        Reply::Set(tips.iter().map(|tip| Reply::text(tip)).collect()),
        Reply::Set(key_specifications(keys)),
        Reply::Array(subcommands),
    ])
}

/// The key specifications of Redis 7. `lastkey` is relative to the first key.
fn key_specifications<'a>(keys: &KeySpec) -> Vec<Reply<'a>> {
    if keys.first == 0 {
        return Vec::new();
    }
    let first = i64::from(keys.first);
    let last = i64::from(keys.last);
    let begin = Reply::fields([
        ("type", Reply::text("index")),
        ("spec", Reply::fields([("index", Reply::Int(first))])),
    ]);
    let range = Reply::fields([
        ("lastkey", Reply::Int(if last < 0 { last } else { last - first })),
        ("keystep", Reply::Int(1)),
        ("limit", Reply::Int(0)),
    ]);
    vec![Reply::fields([
        (
            "flags",
            Reply::Set(keys.access.iter().map(|name| Reply::Simple(name)).collect()),
        ),
        ("begin_search", begin),
        (
            "find_keys",
            Reply::fields([("type", Reply::text("range")), ("spec", range)]),
        ),
    ])]
}

fn docs<'a>(spec: &CommandSpec) -> Reply<'a> {
    let mut entries = description(spec.summary, spec.family, spec.syntax);
    if spec.is_container() {
        let subs = spec
            .subcommands
            .iter()
            .map(|sub| (Reply::text(sub.full_name), sub_docs(spec, sub)));
        entries.push((Reply::text("subcommands"), Reply::Map(subs.collect())));
    }
    Reply::Map(entries)
}

fn sub_docs<'a>(spec: &CommandSpec, sub: &SubcommandSpec) -> Reply<'a> {
    Reply::Map(description(sub.summary, spec.family, sub.syntax))
}

/// Redis nests the arguments in a tree. One argument with the whole syntax as its name gives redis-cli the same hint.
fn description<'a>(
    summary: &'static str,
    family: &'static str,
    syntax: &'static str,
) -> Vec<(Reply<'a>, Reply<'a>)> {
    let field = |name, text| (Reply::text(name), Reply::text(text));
    let mut entries = vec![field("summary", summary), field("group", family)];
    if !syntax.is_empty() {
        let argument = Reply::Map(vec![field("name", syntax), field("type", "string")]);
        entries.push((Reply::text("arguments"), Reply::Array(vec![argument])));
    }
    entries
}
