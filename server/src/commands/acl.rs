//! `ACL`. LOAD and SAVE block all clients while they use the disk.

use std::path::PathBuf;

use idem_engine::request::{count, excerpt};
use idem_engine::{Request, limits};
use idem_protocol::command::args::{is, parse_i64};
use idem_protocol::command::errors::{self, Text};
use idem_protocol::command::{self, Categories, SubcommandId};
use idem_protocol::resp::encode::Reply;

use super::access::users_changed;
use super::context::Context;
use super::reply::{CommandResult, int, text, unknown_arguments};
use crate::acl::{self, DEFAULT_USER, DenialLog, User, Users};
use crate::os::reload;

pub(super) fn execute<'a>(request: Request<'a>, context: &mut Context<'_>) -> CommandResult<'a> {
    let users = &context.state.acl.users;
    match request.subcommand().ok_or_else(errors::syntax)? {
        SubcommandId::AclCat | SubcommandId::AclLog if request.args.len() > 3 => {
            Err(unknown_arguments(request))
        }
        SubcommandId::AclCat => categories(request.args.get(2)),
        SubcommandId::AclDeluser => delete_users(request, context),
        SubcommandId::AclDryrun => dry_run(request, users),
        SubcommandId::AclGetuser => Ok(users
            .get(request.arg(2))
            .map_or(Reply::Null, |user| describe(user))),
        SubcommandId::AclList => Ok(Reply::Array(users.iter().map(|user| text(user.line())).collect())),
        SubcommandId::AclLoad => load(context),
        SubcommandId::AclLog => log(request, &mut context.state.acl.denials),
        SubcommandId::AclSave => save(context),
        SubcommandId::AclSetuser => set_user(request, context),
        SubcommandId::AclUsers => Ok(Reply::Array(users.iter().map(|user| text(user.name())).collect())),
        SubcommandId::AclWhoami => Ok(text(context.client.login.user_name())),
        _ => Err(errors::syntax()),
    }
}

/// Applies all rules or none.
fn set_user<'a>(request: Request<'_>, context: &mut Context<'_>) -> CommandResult<'a> {
    let name = request.arg(2);
    let users = &mut context.state.acl.users;
    let mut user = match users.get(name) {
        Some(user) => User::clone(user),
        None => User::new(name).map_err(|error| format!("ERR {error}"))?,
    };
    for rule in limits::names(request.args.tail(3))?.iter() {
        user.apply(rule).map_err(|error| {
            let shown = match rule {
                [sigil @ (b'>' | b'<' | b'#' | b'!'), ..] => format!("{}(redacted)", char::from(*sigil)),
                _ => excerpt(rule),
            };
            format!("ERR Error in ACL SETUSER modifier '{shown}': {error}")
        })?;
    }
    if name == DEFAULT_USER.as_bytes()
        && !user.is_unprotected_default()
        && context.state.config.has_open_peer_port()
    {
        return Err("ERR The peer port of this node would still need no password. Restart the nodes with cluster-secret-file first".into());
    }
    users
        .insert(user, context.state.config.options())
        .map_err(|error| format!("ERR {error}"))?;
    users_changed(context);
    Ok(Reply::Ok)
}

fn delete_users<'a>(request: Request<'_>, context: &mut Context<'_>) -> CommandResult<'a> {
    let names = limits::names(request.args.tail(2))?;
    if names.iter().any(|name| name == DEFAULT_USER.as_bytes()) {
        return Err("ERR The 'default' user cannot be removed".into());
    }
    let users = &mut context.state.acl.users;
    let mut deleted = 0;
    for name in names.iter() {
        deleted += usize::from(users.remove(name));
    }
    users_changed(context);
    Ok(Reply::Int(count(deleted)))
}

fn load<'a>(context: &mut Context<'_>) -> CommandResult<'a> {
    let path = users_file(context)?;
    let watch = acl::watch(&path);
    context.state.acl.users = acl::load(&path, context.state.config.options()).map_err(|error| {
        format!("ERR {error}. WARNING: ACL errors detected, no change to the previously active ACL rules was performed")
    })?;
    reload::finish(context.state.acl.watch.insert(watch), Ok(()));
    users_changed(context);
    Ok(Reply::Ok)
}

fn save<'a>(context: &mut Context<'_>) -> CommandResult<'a> {
    let path = users_file(context)?;
    acl::save(&path, &context.state.acl.users)
        .map_err(|error| format!("ERR There was an error trying to save the ACLs: {error}"))?;
    // A reload of the server's own write would undo the next ACL SETUSER.
    reload::publish(context.state.acl.watch.insert(acl::watch(&path)));
    Ok(Reply::Ok)
}

fn users_file(context: &Context<'_>) -> Result<PathBuf, Text> {
    let path = context.state.config.options().users_file.clone();
    path.ok_or("ERR This instance is not configured to use an ACL file. Start it with --users-file".into())
}

fn describe<'a>(user: &User) -> Reply<'a> {
    let [commands, keys, channels] = user.permissions().map(text);
    Reply::fields([
        ("flags", Reply::Set(user.flags().map(text).collect())),
        (
            "passwords",
            Reply::Array(user.password_hashes().map(text).collect()),
        ),
        ("commands", commands),
        ("keys", keys),
        ("channels", channels),
        ("selectors", Reply::Array(Vec::new())),
    ])
}

fn categories<'a>(name: Option<&[u8]>) -> CommandResult<'a> {
    let Some(name) = name else {
        return Ok(Reply::Array(
            Categories::ALL.iter().map(|(_, name)| text(&name[1..])).collect(),
        ));
    };
    let category =
        Categories::by_name(name).ok_or_else(|| format!("ERR Unknown category '{}'", excerpt(name)))?;
    let members = acl::routes().filter(|route| route.categories().contains(category));
    Ok(Reply::Array(
        members.map(|route| text(route.full_name())).collect(),
    ))
}

fn dry_run<'a>(request: Request<'_>, users: &Users) -> CommandResult<'a> {
    let name = request.arg(2);
    let args = request.args.tail(3);
    let user = users
        .get(name)
        .ok_or_else(|| format!("ERR User '{}' not found", excerpt(name)))?;
    if command::lookup(args.name()).is_none() {
        return Err(format!("ERR Command '{}' not found", excerpt(args.name())).into());
    }
    Ok(match user.check(command::resolve(args)?, args) {
        Ok(()) => Reply::Ok,
        Err(denial) => text(denial.describe(user.name())),
    })
}

fn log<'a>(request: Request<'_>, denials: &mut DenialLog) -> CommandResult<'a> {
    if is(request.arg(2), "RESET") {
        denials.entries.clear();
        return Ok(Reply::Ok);
    }
    let wanted = request
        .args
        .get(2)
        .map_or(Some(10), parse_i64)
        .ok_or_else(errors::not_an_integer)?;
    let entries = denials.entries.iter().take(usize::try_from(wanted).unwrap_or(0));
    let replies = entries.map(|entry| {
        let age_ms = request.now.get().saturating_sub(entry.updated.get());
        Reply::fields([
            ("count", int(entry.count)),
            ("reason", text(entry.reason.name())),
            (
                "context",
                text(if entry.in_transaction { "multi" } else { "toplevel" }),
            ),
            ("object", text(&entry.object)),
            ("username", text(&entry.user)),
            ("age-seconds", Reply::Double(age_ms as f64 / 1000.0)),
            ("client-info", text(&entry.client)),
            ("entry-id", int(entry.id)),
            ("timestamp-created", int(entry.created.get())),
            ("timestamp-last-updated", int(entry.updated.get())),
        ])
    });
    Ok(Reply::Array(replies.collect()))
}
