//! The options of a running server, for `CONFIG GET` and `SET`.
//!
//! `CONFIG SET` validates a copy of the options with the same checks as startup, so a rejected command changes nothing.
//! Components either read an option on each use or receive the new value from `Serving::configure`.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::rc::Rc;

use idem_protocol::command::errors::Text;
use idem_transport::{Address, Dialer, Tls};

use super::Options;
use super::cluster::{NO_PAIR, check_cluster_node};
use super::error::ConfigError;
use super::settings::fixed_option;
use super::table::{OptionRow, option, suggestion};
use super::validate::check;

/// No valid option value is longer.
const VALUE_BYTES_MAX: usize = 4096;

/// Error messages echo at most this many bytes of an option name.
const NAME_BYTES_SHOWN: usize = 128;

/// The current options and their source file.
#[derive(Clone, Debug)]
pub struct Configuration {
    options: Rc<Options>,
    /// The file of `--config`.
    file: Option<PathBuf>,
    is_cluster_node: bool,
    /// The options at the start decide this, so CONFIG SET does not change it.
    pair_address: Result<Address, &'static str>,
    sync_replicas_at_start: Option<u8>,
    tls: Option<Tls>,
    dialer: Dialer,
}

impl Configuration {
    /// Takes the startup options and the path of the configuration file, if any.
    pub fn new(options: Options, file: Option<PathBuf>) -> Configuration {
        Configuration {
            dialer: Dialer::new(None, options.link_login()),
            pair_address: options.pair_address(options.cluster_port()),
            // A shard's replicas are the nodes of its cluster.
            sync_replicas_at_start: options.sync_replicas.or(options.shard.then_some(0)),
            options: Rc::new(options),
            file,
            is_cluster_node: false,
            tls: None,
        }
    }

    /// Adds the certificates that the options name.
    #[must_use]
    pub fn with_tls(self, tls: Option<Tls>) -> Configuration {
        let for_links = tls.clone().filter(|_| self.options.tls_replication);
        let dialer = Dialer::new(for_links, self.options.link_login());
        Configuration { tls, dialer, ..self }
    }

    /// Adds the client port that the server has bound, which the options leave open with port 0.
    #[must_use]
    pub fn with_port(self, port: u16) -> Configuration {
        let pair_address = self.options.pair_address(port);
        Configuration { pair_address, ..self }
    }

    /// The address by which a server of a pair names itself to clients.
    ///
    /// # Errors
    /// The reason why the server answers no discovery, unless it is a cluster node.
    pub fn pair_address(&self) -> Result<&Address, &'static str> {
        self.pair_address.as_ref().map_err(|reason| *reason)
    }

    /// The option `sync-replicas` at the start. `None` is `auto`. The role state machine has the number that is in effect.
    pub fn sync_replicas_at_start(&self) -> Option<u8> {
        self.sync_replicas_at_start
    }

    /// The certificates, if the server uses TLS.
    pub fn tls(&self) -> Option<&Tls> {
        self.tls.as_ref()
    }

    /// The settings for links to other nodes. Clones see a later CONFIG SET.
    pub fn dialer(&self) -> &Dialer {
        &self.dialer
    }

    /// Makes CONFIG SET reject the values that a cluster does not allow.
    pub fn restrict_to_cluster(&mut self) {
        self.is_cluster_node = true;
        self.pair_address = Err(NO_PAIR);
    }

    /// Whether any process that reaches the peer port can act as a node.
    pub fn has_open_peer_port(&self) -> bool {
        (self.is_cluster_node || self.options.shard) && self.options.cluster_secret_file.is_none()
    }

    /// The current options.
    pub fn options(&self) -> &Rc<Options> {
        &self.options
    }

    /// The configuration file, empty for none.
    pub fn file_name(&self) -> String {
        let path = self.file.as_ref().map(|path| path.display().to_string());
        path.unwrap_or_default()
    }

    /// Applies all arguments of CONFIG SET or none, and returns their options. `machine` returns an error message for
    /// options that exceed this machine's limits.
    ///
    /// # Errors
    /// The error reply, which names the offending option.
    pub fn set(
        &mut self,
        pairs: &[(&[u8], &[u8])],
        machine: &dyn Fn(&Options) -> Option<String>,
    ) -> Result<Vec<&'static OptionRow>, Text> {
        let mut rows: Vec<(&OptionRow, &[u8])> = Vec::new();
        let mut fixed = BTreeSet::new();
        for (name, value) in pairs {
            let typed = truncate_name(name);
            let lower = std::str::from_utf8(name).unwrap_or_default().to_ascii_lowercase();
            if let Some(row) = option(&lower) {
                if rows.iter().any(|(known, _)| known.name == row.name) {
                    return Err(failed(&typed, "duplicate parameter"));
                }
                if !row.at_run_time {
                    return Err(failed(&typed, "can't set immutable config"));
                }
                rows.push((row, value));
            } else if let Some((name, fixed_value)) = fixed_option(&lower) {
                if !fixed.insert(name) {
                    return Err(failed(&typed, "duplicate parameter"));
                }
                // A fixed option accepts only its current value.
                if fixed_value.as_bytes() != *value {
                    return Err(failed(&typed, "can't set immutable config"));
                }
            } else {
                let next = suggestion(&typed).unwrap_or_default();
                return Err(format!(
                    "ERR Unknown option or number of arguments for CONFIG SET - '{typed}'{next}"
                )
                .into());
            }
        }
        let mut options = Options::clone(&self.options);
        for (row, value) in &rows {
            set(&mut options, row, value).map_err(|reason| failed(row.name, &reason))?;
        }
        if !options.key_prefixes.has_same_names(&self.options.key_prefixes) {
            let reason = "only the limits can change at run time; list the same prefixes as CONFIG GET does, or restart the server \
                          with the new list";
            return Err(failed("key-prefixes", reason));
        }
        if options.sync_replicas.is_none()
            && self.options.sync_replicas.is_some()
            && self.sync_replicas_at_start.is_some()
        {
            let reason = "auto needs a restart, because the server was started with a number";
            return Err(failed("sync-replicas", reason));
        }
        let for_role = if self.is_cluster_node {
            check_cluster_node(&options)
        } else {
            Ok(())
        };
        let contradiction = check(&options)
            .and(for_role)
            .err()
            .map(|ConfigError(reason)| reason);
        if let Some(reason) = contradiction.or_else(|| machine(&options))
            && let Some((first, _)) = rows.first()
        {
            // Blame the first option that the message mentions.
            let named = rows.iter().find(|(row, _)| reason.contains(row.name));
            return Err(failed(named.map_or(first.name, |(row, _)| row.name), &reason));
        }
        self.dialer.set_login(options.link_login());
        self.options = Rc::new(options);
        Ok(rows.into_iter().map(|(row, _)| row).collect())
    }
}

fn set(options: &mut Options, row: &OptionRow, value: &[u8]) -> Result<(), String> {
    if value.len() > VALUE_BYTES_MAX {
        return Err(format!("the value exceeds {VALUE_BYTES_MAX} bytes"));
    }
    let text = std::str::from_utf8(value).map_err(|_| "the value is not UTF-8".to_owned())?;
    (row.set)(options, text)
}

fn failed(name: &str, reason: &str) -> Text {
    format!("ERR CONFIG SET failed (possibly related to argument '{name}') - {reason}").into()
}

/// Truncates an option name for an error message.
fn truncate_name(bytes: &[u8]) -> String {
    let prefix = bytes.get(..NAME_BYTES_SHOWN).unwrap_or(bytes);
    String::from_utf8_lossy(prefix).into_owned()
}
