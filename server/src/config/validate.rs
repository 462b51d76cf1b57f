//! Checks that involve more than one option.

use idem_engine::EvictionPolicy;
use idem_protocol::idem::TTL_MS_CEILING;
use idem_protocol::option_limits::{MAX_TTL_MS_MIN, MAXMEMORY_MIN};

use super::cluster::{check_node_list, check_shard};
use super::error::ConfigError;
use super::size::format_size;
use super::{Options, memory, validate_tls};

/// Checks that the options do not contradict each other.
///
/// # Errors
/// The message names the conflicting options.
pub fn check(options: &Options) -> Result<(), ConfigError> {
    validate_tls::check(options)?;
    memory::check(options)?;
    if options.proto_max_bulk_len > options.client_query_buffer_limit {
        return Err(ConfigError::new(format!(
            "proto-max-bulk-len ({}) is above client-query-buffer-limit ({}); lower the first or raise the second",
            format_bytes(options.proto_max_bulk_len),
            format_bytes(options.client_query_buffer_limit),
        )));
    }
    if options.users_file.is_some() && !options.requirepass.expose().is_empty() {
        return Err(ConfigError::new(
            "requirepass and users-file exclude each other; set the default user's password in the file"
                .to_owned(),
        ));
    }
    if !options.bind.is_loopback() && options.requirepass.expose().starts_with("CHANGE-") {
        return Err(ConfigError::new(
            "requirepass is a placeholder, and other machines can reach this server (bind); use the output of `openssl rand -hex 32`"
                .to_owned(),
        ));
    }
    if options.needs_password() && !options.has_users() {
        return Err(ConfigError::new(format!(
            "bind ({}): other machines could reach this server without a password. Set users-file or requirepass, bind to a \
             loopback address, or pass --protected-mode no if the network is trusted",
            options.bind,
        )));
    }
    if options.failover_timeout_ms <= options.member_timeout_ms {
        return Err(ConfigError::new(format!(
            "failover-timeout-ms ({}) must be above member-timeout-ms ({}); raise the first or lower the second",
            options.failover_timeout_ms, options.member_timeout_ms,
        )));
    }
    if !options.cluster_nodes.is_empty() {
        check_node_list(options)?;
    }
    if options.shard {
        check_shard(options)?;
    }
    Ok(())
}

/// Rejects the values that stop almost every BEGIN, and that usually lack a unit. CONFIG SET accepts them, so that an
/// operator can stop new operations or try out the errors.
pub(super) fn check_start(options: &Options) -> Result<(), ConfigError> {
    if (1..MAXMEMORY_MIN).contains(&options.maxmemory) {
        return Err(ConfigError::new(format!(
            "maxmemory is only {} bytes; give at least {} with a unit (kb, mb, gb), or 0 for no limit",
            options.maxmemory,
            format_size(MAXMEMORY_MIN),
        )));
    }
    if options.idem_max_ttl_ms < MAX_TTL_MS_MIN {
        return Err(ConfigError::new(format!(
            "idem-max-ttl-ms is only {} milliseconds; give {MAX_TTL_MS_MIN} to {TTL_MS_CEILING}, where a day is 86400000",
            options.idem_max_ttl_ms,
        )));
    }
    Ok(())
}

/// Log messages for settings that are valid but probably unintended.
pub fn warnings(options: &Options) -> Vec<String> {
    let mut warnings = Vec::from_iter(validate_tls::warning(options).map(str::to_owned));
    let longest = options
        .client_output_buffer_limit
        .max(options.client_query_buffer_limit);
    // A small cgroup allows no larger total.
    if options.client_buffers_total < longest && options.cgroup_limit_bytes.is_none() {
        warnings.push(format!(
            "client-buffers-total ({}) is below the per-client limit ({}): a client can be disconnected before it \
             reaches its own limit",
            format_bytes(options.client_buffers_total),
            format_bytes(longest),
        ));
    }
    warnings.extend(check_start(options).err().map(|error| error.to_string()));
    let evicts = options.maxmemory_policy != EvictionPolicy::NoEviction;
    if options.idem_evictable && evicts && options.maxmemory != 0 {
        warnings.push(
            "idem-evictable: IDEM records are evicted at maxmemory, so an operation can run twice".to_owned(),
        );
    }
    let without_effect = [
        (evicts, "maxmemory-policy"),
        (options.idem_evictable, "idem-evictable"),
    ];
    for (given, name) in without_effect {
        if given && options.maxmemory == 0 {
            warnings.push(format!(
                "{name} has no effect without maxmemory: memory use is unlimited"
            ));
        }
    }
    if options.idem_evictable && !evicts && options.maxmemory != 0 {
        warnings.push("idem-evictable has no effect with maxmemory-policy noeviction".to_owned());
    }
    if !options.bind.is_loopback() && !options.requires_client_certificates() && !options.has_users() {
        warnings.push(format!(
            "listening on {} with protected mode off: any client that reaches this port can read and change all data",
            options.bind
        ));
    }
    warnings
}

fn format_bytes(bytes: usize) -> String {
    u64::try_from(bytes).map_or_else(|_| bytes.to_string(), format_size)
}
