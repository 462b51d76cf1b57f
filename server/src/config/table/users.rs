//! Options for logins.

use std::path::PathBuf;

use super::row::{Kind, OptionRow};

pub(super) const USERS_FILE: OptionRow = OptionRow {
    name: "users-file",
    value: "FILE",
    default: "",
    help: "Users, passwords and permissions, in the format of Redis's ACL file",
    kind: Kind::Text,
    at_run_time: false,
    set: |options, text| {
        options.users_file = (!text.is_empty()).then(|| PathBuf::from(text));
        Ok(())
    },
    get: |options| {
        options
            .users_file
            .clone()
            .unwrap_or_default()
            .display()
            .to_string()
    },
};

pub(super) const ACLFILE: OptionRow = OptionRow {
    name: "aclfile",
    help: "Redis's name for --users-file",
    ..USERS_FILE
};

pub(super) const REQUIREPASS: OptionRow = OptionRow {
    name: "requirepass",
    value: "PASSWORD",
    default: "",
    help: "Password of the default user, for a server without --users-file. Other local users can read flags, so \
           prefer the --config file",
    kind: Kind::Secret,
    at_run_time: true,
    set: |options, text| options.requirepass.set(text),
    get: |options| options.requirepass.expose().to_owned(),
};
