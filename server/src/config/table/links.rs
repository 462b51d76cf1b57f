//! The credentials for links to other nodes.

use super::row::{Kind, OptionRow};

pub(super) const PRIMARYUSER: OptionRow = OptionRow {
    name: "primaryuser",
    value: "NAME",
    default: "",
    help: "User for links to the primary and to other cluster nodes; it needs +idemrepl. Without it, links use the default user",
    kind: Kind::Text,
    at_run_time: true,
    set: |options, text| {
        if text.contains(|c: char| c == ' ' || c.is_control()) {
            return Err("a user name cannot contain spaces or control characters".to_owned());
        }
        text.clone_into(&mut options.primaryuser);
        Ok(())
    },
    get: |options| options.primaryuser.clone(),
};

pub(super) const PRIMARYAUTH: OptionRow = OptionRow {
    name: "primaryauth",
    value: "PASSWORD",
    default: "",
    help: "Password of --primaryuser. Other local users can read flags, so prefer the --config file",
    kind: Kind::Secret,
    at_run_time: true,
    set: |options, text| options.primaryauth.set(text),
    get: |options| options.primaryauth.expose().to_owned(),
};

pub(super) const MASTERUSER: OptionRow = OptionRow {
    name: "masteruser",
    help: "Redis's name for --primaryuser",
    ..PRIMARYUSER
};

pub(super) const MASTERAUTH: OptionRow = OptionRow {
    name: "masterauth",
    help: "Redis's name for --primaryauth",
    ..PRIMARYAUTH
};
