//! `CONFIG GET`, `SET` and `RESETSTAT`. SET lasts until the process exits.

use idem_engine::{Request, limits};
use idem_protocol::command::SubcommandId;
use idem_protocol::command::args::Glob;
use idem_protocol::command::errors::{self, Text};
use idem_protocol::resp::Args;
use idem_protocol::resp::encode::Reply;

use super::access::users_changed;
use super::context::Context;
use super::reply::CommandResult;
use crate::clients::clients_possible;
use crate::config::Configuration;
use crate::core::ServerAction;

pub(super) fn execute<'a>(request: Request<'a>, context: &'a mut Context<'_>) -> CommandResult<'a> {
    let args = limits::names(request.args.tail(2))?;
    match request.subcommand() {
        Some(SubcommandId::ConfigGet) => return Ok(get(args, &context.state.config)),
        Some(SubcommandId::ConfigSet) => set(args, context)?,
        Some(SubcommandId::ConfigResetstat) => context.defer(ServerAction::ResetStats),
        _ => return Err(errors::syntax()),
    }
    Ok(Reply::Ok)
}

/// Sets all the options or none.
fn set(args: Args<'_>, context: &mut Context<'_>) -> Result<(), Text> {
    if !args.len().is_multiple_of(2) {
        return Err(errors::syntax());
    }
    let pairs: Vec<_> = args.iter().zip(args.iter().skip(1)).step_by(2).collect();
    let maxclients = context.state.config.options().maxclients;
    let changes = context.state.config.check(&pairs, &|options| {
        let possible = clients_possible(options);
        (options.maxclients > possible.max(maxclients)).then(|| {
            format!("maxclients: this process may open files for {possible} clients at most (ulimit -n)")
        })
    })?;
    if !changes.is_empty() {
        context.state.config.apply(&changes);
        if changes.iter().any(|(name, _)| name == "requirepass")
            && context.state.config.options().users_file.is_none()
        {
            let password = context.state.config.options().requirepass.expose();
            context.state.acl.users.set_default_password(password);
            users_changed(
                context,
                "requirepass has replaced the default user's passwords".to_owned(),
            );
        }
        context.defer(ServerAction::Configure(changes));
    }
    Ok(())
}

/// Lists each matching option once. As in Redis, a name without wildcards is echoed as typed, because clients look the
/// value up under that spelling.
fn get<'a>(patterns: Args<'a>, config: &'a Configuration) -> Reply<'a> {
    let mut left: Vec<_> = config.shown().iter().collect();
    let mut found = Vec::new();
    for pattern in patterns.iter() {
        let exact = !pattern.iter().any(|byte| b"*?[".contains(byte));
        let glob = (!exact).then(|| Glob::new(pattern, true));
        left.retain(|(name, value)| {
            let matches = match &glob {
                None => name.as_bytes().eq_ignore_ascii_case(pattern),
                Some(glob) => glob.matches(name.as_bytes()),
            };
            if matches {
                // redis_exporter sends `CONFIG GET *`, and crashes unless this value has Redis's four words.
                let value = if !exact && *name == "client-output-buffer-limit" {
                    Reply::Owned(format!("normal {value} 0 0").into_bytes())
                } else {
                    Reply::text(value)
                };
                let name = if exact { pattern } else { name.as_bytes() };
                found.push((Reply::Bulk(name), value));
            }
            !matches
        });
        if left.is_empty() {
            break;
        }
    }
    Reply::Map(found)
}
