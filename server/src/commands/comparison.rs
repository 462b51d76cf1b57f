//! The INFO section `Comparison`: the options and the users, in a form that `idemctl status` can compare between nodes.

use std::collections::BTreeSet;

use idem_transport::Secrets;
use sha2::{Digest, Sha256};

use super::context::Context;
use crate::acl::{self, Users, hex};
use crate::config::Options;
use crate::config::table::option;
use crate::stats::Page;

pub(super) const SECTION: &str = "Comparison";

/// If one of these differs between nodes, a failover or a move changes what clients get.
const DATA_OPTIONS: [&str; 13] = [
    "client-output-buffer-limit",
    "client-query-buffer-limit",
    "databases",
    "idem-evictable",
    "idem-max-ttl-ms",
    "key-prefixes",
    "maxclients",
    "maxmemory",
    "maxmemory-policy",
    "proto-max-bulk-len",
    "shard",
    "sync-replicas",
    "timeout",
];
/// These must agree within one cluster.
const VOTER_OPTIONS: [&str; 4] = [
    "failover-timeout-ms",
    "member-lag-ms",
    "member-rejoin-ms",
    "member-timeout-ms",
];

pub(super) fn page(context: &Context<'_>) -> Page {
    let mut page = Page::for_info();
    let state = &*context.state;
    // CONFIG SET changes the number of the present primary, which a failover does not carry over.
    let options = &Options {
        sync_replicas: state.config.sync_replicas_at_start(),
        ..Options::clone(state.config.options())
    };
    let users = &state.acl.users;
    for (prefix, names) in [
        ("data_option", &DATA_OPTIONS[..]),
        ("voter_option", &VOTER_OPTIONS),
    ] {
        for row in names.iter().map(|name| option(name).expect("the option exists")) {
            page.field(format_args!("{prefix}_{}", row.name), (row.get)(options));
        }
    }
    let (rights, passwords) = (rights(users), passwords(users));
    let digest = |text: &str| hex(&Sha256::digest(text)[..8]);
    page.field("users_digest", digest(&rights));
    // A digest without a key would let its reader test guesses of the passwords.
    if context
        .client
        .login
        .user()
        .is_some_and(|user| user.may_list_users())
    {
        page.field("passwords_digest", digest(&passwords));
    }
    if let Some(Ok(secrets)) = options.cluster_secret_file.as_deref().map(Secrets::read) {
        let digests = Vec::from_iter(secrets.digests(&passwords).map(|digest| hex(&digest)));
        page.field("passwords_keyed_digests", digests.join(","));
    }
    let is_same = |other: &Users| self::rights(other) == rights && self::passwords(other) == passwords;
    let after_restart = match users_after_restart(options) {
        None => "invalid",
        Some(other) if is_same(&other) => "same",
        Some(_) if options.users_file.is_some() => "changed",
        Some(_) => "lost",
    };
    page.field("users_after_restart", after_restart);
    // A trial of each command would instead count as a denial, and raise an alert.
    if let Some(user) = context.client.login.user() {
        page.field("login_rights", user.tool_rights());
        // No team's prefix admits the empty key.
        page.field("login_has_all_keys", u8::from(user.may_read(b"")));
    }
    page
}

fn users_after_restart(options: &Options) -> Option<Users> {
    if let Some(path) = &options.users_file {
        return acl::parse(path, options).ok();
    }
    let mut users = Users::default();
    users.set_default_password(options.requirepass.expose());
    Some(users)
}

fn rights(users: &Users) -> String {
    users.iter().map(|user| user.rights() + "\n").collect()
}

fn passwords(users: &Users) -> String {
    let lines = users.iter().flat_map(|user| {
        let hashes = BTreeSet::from_iter(user.password_hashes());
        hashes.into_iter().map(|hash| format!("{} {hash}\n", user.name()))
    });
    lines.collect()
}
