//! `CONFIG GET`, `SET` and `RESETSTAT`. SET lasts until the process exits, but the directory stores a `sync-replicas` of 1 or more.

use std::rc::Rc;

use idem_cluster::role::SyncChange;
use idem_engine::{Request, limits};
use idem_protocol::command::SubcommandId;
use idem_protocol::command::args::Glob;
use idem_protocol::command::errors::{self, Text};
use idem_protocol::resp::Args;
use idem_protocol::resp::encode::Reply;

use super::access::users_changed;
use super::context::Context;
use super::reply::{CommandResult, text};
use crate::clients::clients_possible;
use crate::config::{Options, settings};
use crate::core::ServerAction;

pub(super) fn execute<'a>(request: Request<'a>, context: &mut Context<'_>) -> CommandResult<'a> {
    let args = limits::names(request.args.tail(2))?;
    match request.subcommand() {
        Some(SubcommandId::ConfigGet) => return Ok(get(args, &options_in_effect(context))),
        Some(SubcommandId::ConfigSet) => set(args, context)?,
        Some(SubcommandId::ConfigResetstat) => context.defer(ServerAction::ResetStats),
        _ => return Err(errors::syntax()),
    }
    Ok(Reply::Ok)
}

/// A replica that catches up can have raised the number that CONFIG SET has given `sync-replicas`.
fn options_in_effect(context: &Context<'_>) -> Options {
    let mut options = Options::clone(context.state.config.options());
    if options.sync_replicas.is_some() && !context.state.phase.is_loading() {
        options.sync_replicas = Some(context.state.role.required_replicas());
    }
    options
}

/// Sets all the options or none.
fn set(args: Args<'_>, context: &mut Context<'_>) -> Result<(), Text> {
    if !args.len().is_multiple_of(2) {
        return Err(errors::syntax());
    }
    let pairs: Vec<_> = args.iter().zip(args.iter().skip(1)).step_by(2).collect();
    let sets_sync_replicas = pairs
        .iter()
        .any(|(name, _)| name.eq_ignore_ascii_case(b"sync-replicas"));
    if sets_sync_replicas && context.state.phase.is_loading() {
        return Err(
            "ERR sync-replicas cannot change while the server loads its data; retry afterwards".into(),
        );
    }
    let old = Rc::clone(context.state.config.options());
    let rows = context.state.config.set(&pairs, &|options| {
        let possible = clients_possible(options);
        (options.maxclients > possible.max(old.maxclients)).then(|| {
            format!("maxclients: this process may open files for {possible} clients at most (ulimit -n)")
        })
    })?;
    let new = Rc::clone(context.state.config.options());
    if rows.iter().any(|row| row.name == "requirepass") && new.users_file.is_none() {
        context
            .state
            .acl
            .users
            .set_default_password(new.requirepass.expose());
        users_changed(context);
    }
    context.defer(ServerAction::Configure(old));
    if sets_sync_replicas {
        let change = new.sync_replicas.map_or(SyncChange::Restore, SyncChange::Set);
        context.defer(ServerAction::SyncReplicas(change));
    }
    Ok(())
}

/// Lists each matching option once. As in Redis, a name without wildcards is echoed as typed, because clients look the
/// value up under that spelling.
fn get<'a>(patterns: Args<'a>, options: &Options) -> Reply<'a> {
    let mut left = settings(options);
    let mut found = Vec::new();
    for pattern in patterns.iter() {
        let exact = !pattern.iter().any(|byte| b"*?[".contains(byte));
        let glob = (!exact).then(|| Glob::new(pattern, true));
        let is_match = |name: &str| match &glob {
            None => name.as_bytes().eq_ignore_ascii_case(pattern),
            Some(glob) => glob.matches(name.as_bytes()),
        };
        for (name, value) in left.extract_if(.., |(name, _)| is_match(name)) {
            // redis_exporter sends `CONFIG GET *`, and crashes unless this value has Redis's four words.
            let value = if !exact && name == "client-output-buffer-limit" {
                text(format_args!("normal {value} 0 0"))
            } else {
                text(value)
            };
            let name = if exact { pattern } else { name.as_bytes() };
            found.push((Reply::Bulk(name), value));
        }
        if left.is_empty() {
            break;
        }
    }
    Reply::Map(found)
}
