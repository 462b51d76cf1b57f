//! Options for TLS and the Unix socket. They cannot change at run time, but SIGHUP rereads the certificate files.

use std::path::{Path, PathBuf};

use idem_transport::ClientAuth;

use super::row::{Kind, OptionRow};
use crate::config::values::{
    Choices, format_choice, format_port, format_switch, set_choice, set_port, set_switch,
};

const CLIENT_AUTHS: Choices<ClientAuth> = &[
    ("yes", ClientAuth::Required),
    ("no", ClientAuth::Off),
    ("optional", ClientAuth::Optional),
];

pub(super) const PORT: OptionRow = OptionRow {
    name: "tls-port",
    value: "PORT",
    default: "off",
    help: "TCP port for TLS, or off; 0 picks a free port and prints it in the ready line",
    kind: Kind::Text,
    at_run_time: false,
    set: |options, text| set_port(&mut options.tls_port, text),
    get: |options| format_port(options.tls_port),
};

pub(super) const CERT_FILE: OptionRow = OptionRow {
    name: "tls-cert-file",
    value: "FILE",
    default: "",
    help: "PEM file with this server's certificate, followed by its intermediates; SIGHUP reloads it",
    kind: Kind::Text,
    at_run_time: false,
    set: |options, text| set_path(&mut options.tls_files.cert, text),
    get: |options| format_path(options.tls_files.cert.as_deref()),
};

pub(super) const KEY_FILE: OptionRow = OptionRow {
    name: "tls-key-file",
    value: "FILE",
    default: "",
    help: "PEM file with the certificate's unencrypted private key; SIGHUP reloads it",
    kind: Kind::Text,
    at_run_time: false,
    set: |options, text| set_path(&mut options.tls_files.key, text),
    get: |options| format_path(options.tls_files.key.as_deref()),
};

pub(super) const CA_CERT_FILE: OptionRow = OptionRow {
    name: "tls-ca-cert-file",
    value: "FILE",
    default: "",
    help: "PEM file with the CAs that sign the certificates of clients and other nodes; SIGHUP reloads it",
    kind: Kind::Text,
    at_run_time: false,
    set: |options, text| set_path(&mut options.tls_files.ca, text),
    get: |options| format_path(options.tls_files.ca.as_deref()),
};

pub(super) const AUTH_CLIENTS: OptionRow = OptionRow {
    name: "tls-auth-clients",
    value: "MODE",
    default: "yes",
    help: "Whether a TLS client needs a certificate; optional verifies one only if the client sends it",
    kind: Kind::Text,
    at_run_time: false,
    set: |options, text| set_choice(&mut options.tls_auth_clients, text, CLIENT_AUTHS),
    get: |options| format_choice(CLIENT_AUTHS, options.tls_auth_clients),
};

pub(super) const REPLICATION: OptionRow = OptionRow {
    name: "tls-replication",
    value: "YES|NO",
    default: "no",
    help: "Connect to the primary and to other cluster nodes with TLS, and announce tls-port",
    kind: Kind::Switch,
    at_run_time: false,
    set: |options, text| set_switch(&mut options.tls_replication, text),
    get: |options| format_switch(options.tls_replication),
};

pub(super) const UNIXSOCKET: OptionRow = OptionRow {
    name: "unixsocket",
    value: "PATH",
    default: "",
    help: "Also listen on a Unix socket at this path",
    kind: Kind::Text,
    at_run_time: false,
    set: |options, text| set_path(&mut options.unixsocket, text),
    get: |options| format_path(options.unixsocket.as_deref()),
};

pub(super) const UNIXSOCKETPERM: OptionRow = OptionRow {
    name: "unixsocketperm",
    value: "MODE",
    default: "700",
    help: "Octal permissions of the Unix socket",
    kind: Kind::Number,
    at_run_time: false,
    set: |options, text| {
        options.unixsocket_mode = u32::from_str_radix(text, 8)
            .ok()
            .filter(|mode| *mode <= 0o777 && !text.starts_with('+'))
            .ok_or_else(|| format!("`{text}` is not an octal mode from 0 to 777"))?;
        Ok(())
    },
    get: |options| format!("{:o}", options.unixsocket_mode),
};

fn set_path(target: &mut Option<PathBuf>, text: &str) -> Result<(), String> {
    // A leading zero byte would name an abstract socket, which has no permissions.
    if text.contains(char::is_control) {
        return Err("the path contains a control character".to_owned());
    }
    *target = (!text.is_empty()).then(|| text.into());
    Ok(())
}

fn format_path(path: Option<&Path>) -> String {
    path.map(|path| path.display().to_string()).unwrap_or_default()
}
