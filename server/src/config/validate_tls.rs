//! Checks of the ports and the TLS options. They read no file.

use idem_transport::{ClientAuth, TlsFiles};

use super::Options;
use super::error::ConfigError;

/// Gives `port 0` beside a TLS port the meaning that it has in Redis: no plaintext port.
pub(super) fn close_port_zero(options: &mut Options) {
    if options.tls_port.is_some() && options.port == Some(0) {
        options.port = None;
    }
}

pub(super) fn check(options: &Options) -> Result<(), ConfigError> {
    let files = &options.tls_files;
    let listens = options.tls_port.is_some();
    let verifies_clients = (listens || options.tls_metrics) && options.tls_auth_clients != ClientAuth::Off;
    let problem = if options.port.is_none() && !listens {
        "port and tls-port are both off; set one of them"
    } else if listens && options.port == options.tls_port {
        "port and tls-port are equal; change one of them, or set port to off"
    } else if options.metrics_port.is_some_and(|port| port != 0)
        && [options.port, options.tls_port].contains(&options.metrics_port)
    {
        "metrics-port is also a port for clients; choose another one"
    } else if listens && (files.cert.is_none() || files.key.is_none()) {
        "tls-port needs tls-cert-file and tls-key-file; set both, or set tls-port to off"
    } else if options.tls_metrics && options.metrics_port.is_none() {
        "tls-metrics needs metrics-port; set the port, or remove tls-metrics"
    } else if options.tls_metrics && files.cert.is_none() {
        "tls-metrics needs tls-cert-file and tls-key-file; set both"
    } else if files.cert.is_some() != files.key.is_some() {
        "tls-cert-file and tls-key-file need each other; set both"
    } else if verifies_clients && files.ca.is_none() {
        "tls-auth-clients needs tls-ca-cert-file to verify clients; set the file, or set tls-auth-clients to no"
    } else if options.tls_replication && files.ca.is_none() {
        "tls-replication needs tls-ca-cert-file to verify the other nodes"
    } else {
        return Ok(());
    };
    Err(ConfigError::new(problem.to_owned()))
}

pub(super) fn warning(options: &Options) -> Option<&'static str> {
    let has_unused_files = !options.uses_tls() && options.tls_files != TlsFiles::default();
    has_unused_files.then_some(
        "the tls-*-file options have no effect without tls-port or tls-replication: nothing is encrypted",
    )
}
