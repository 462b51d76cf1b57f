//! Options for the listener and the data directory. They cannot change at run time.

use std::path::PathBuf;

use super::row::{Kind, OptionRow};
use crate::config::values::{format_port, format_switch, set_number, set_port, set_switch};

pub(super) const BIND: OptionRow = OptionRow {
    name: "bind",
    value: "ADDRESS",
    default: "127.0.0.1",
    help: "IP address to listen on. A non-loopback address needs authentication or --protected-mode no",
    kind: Kind::Text,
    at_run_time: false,
    set: |options, text| {
        options.bind = text
            .parse()
            .map_err(|_| format!("`{text}` is not an IP address"))?;
        Ok(())
    },
    get: |options| options.bind.to_string(),
};

pub(super) const PORT: OptionRow = OptionRow {
    name: "port",
    value: "PORT",
    default: "6379",
    help: "Plaintext TCP port, or off; 0 picks a free port and prints it in the ready line",
    kind: Kind::Text,
    at_run_time: false,
    set: |options, text| set_port(&mut options.port, text),
    get: |options| format_port(options.port),
};

pub(super) const DIR: OptionRow = OptionRow {
    name: "dir",
    value: "DIR",
    default: "./idem-data",
    help: "Data directory; created if missing, and locked while the server runs",
    kind: Kind::Text,
    at_run_time: false,
    set: |options, text| {
        if text.is_empty() {
            return Err("the path must not be empty".to_owned());
        }
        options.dir = PathBuf::from(text);
        Ok(())
    },
    get: |options| options.dir.display().to_string(),
};

pub(super) const DATABASES: OptionRow = OptionRow {
    name: "databases",
    value: "COUNT",
    default: "16",
    help: "Number of databases (1 to 256); startup fails if the log uses more",
    kind: Kind::Number,
    at_run_time: false,
    set: |options, text| set_number(&mut options.databases, text, 1, 256),
    get: |options| options.databases.to_string(),
};

pub(super) const PROTECTED_MODE: OptionRow = OptionRow {
    name: "protected-mode",
    value: "YES|NO",
    default: "yes",
    help: "Refuse to serve a non-loopback address without authentication",
    kind: Kind::Switch,
    at_run_time: false,
    set: |options, text| set_switch(&mut options.protected_mode, text),
    get: |options| format_switch(options.protected_mode),
};
