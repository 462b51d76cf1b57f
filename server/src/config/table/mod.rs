//! The option table: one row per option, with its name, default, help, setter and getter.
//!
//! Flags, the configuration file, CONFIG, `--help`, completions and the man page all use these rows.

mod clients;
mod cluster;
mod diagnostics;
mod links;
mod memory;
mod metrics;
mod replication;
mod row;
mod startup;
mod tls;
mod users;
mod wal;

pub use row::{Kind, OptionRow};

/// All options of this version, in the order of the help.
pub const OPTIONS: &[OptionRow] = &[
    startup::BIND,
    startup::PORT,
    startup::DIR,
    wal::APPENDFSYNC,
    replication::REPLICAOF,
    replication::PRIORITY,
    replication::ANNOUNCE_IP,
    replication::ANNOUNCE_PORT,
    links::PRIMARYUSER,
    links::PRIMARYAUTH,
    links::MASTERUSER,
    links::MASTERAUTH,
    cluster::NODES,
    cluster::ANNOUNCE,
    cluster::WITNESS,
    cluster::MEMBER_TIMEOUT,
    cluster::FAILOVER_TIMEOUT,
    cluster::SENTINEL_NAMES,
    tls::PORT,
    tls::CERT_FILE,
    tls::KEY_FILE,
    tls::CA_CERT_FILE,
    tls::AUTH_CLIENTS,
    tls::REPLICATION,
    tls::UNIXSOCKET,
    tls::UNIXSOCKETPERM,
    startup::DATABASES,
    clients::PROTO_MAX_BULK_LEN,
    memory::MAXMEMORY,
    memory::MAXMEMORY_POLICY,
    memory::MAXMEMORY_SAMPLES,
    memory::IDEM_EVICTABLE,
    clients::MAXCLIENTS,
    clients::TIMEOUT,
    clients::CLIENT_OUTPUT_BUFFER_LIMIT,
    clients::CLIENT_QUERY_BUFFER_LIMIT,
    clients::CLIENT_BUFFERS_TOTAL,
    wal::WAL_SEGMENT_BYTES,
    wal::WAL_KEEP_BYTES,
    wal::SNAPSHOT_WAL_BYTES,
    metrics::PORT,
    metrics::TLS,
    metrics::READY_MAX_LAG,
    diagnostics::LOG_LEVEL,
    diagnostics::LOG_FORMAT,
    diagnostics::SLOWLOG_LOG_SLOWER_THAN,
    diagnostics::SLOWLOG_MAX_LEN,
    diagnostics::LATENCY_MONITOR_THRESHOLD,
    wal::STRICT_RECOVERY,
    users::USERS_FILE,
    users::ACLFILE,
    users::REQUIREPASS,
    startup::PROTECTED_MODE,
    diagnostics::ENABLE_DEBUG_COMMAND,
];

/// The row of the option called `name`.
pub fn option(name: &str) -> Option<&'static OptionRow> {
    OPTIONS.iter().find(|row| row.name == name)
}

#[cfg(test)]
mod tests {
    use super::{OPTIONS, option};
    use crate::config::Options;

    #[test]
    fn documented_defaults_match_the_real_defaults() {
        for row in OPTIONS {
            let mut options = Options::default();
            (row.set)(&mut options, row.default).unwrap();
            assert_eq!(options, Options::default(), "{}", row.name);
        }
    }

    #[test]
    fn values_round_trip() {
        for row in OPTIONS {
            let values = [
                row.default,
                "yes",
                "no",
                "local",
                "everysec",
                "debug",
                "json",
                "::1",
                "12mb",
                "7",
            ];
            for value in values {
                let mut options = Options::default();
                if (row.set)(&mut options, value).is_ok() {
                    let mut again = Options::default();
                    (row.set)(&mut again, &(row.get)(&options)).unwrap();
                    assert_eq!(again, options, "{}: {value}", row.name);
                }
            }
        }
    }

    #[test]
    fn option_names_are_unique() {
        let mut names: Vec<&str> = OPTIONS.iter().map(|row| row.name).collect();
        let count = names.len();
        names.sort_unstable();
        names.dedup();
        assert_eq!(names.len(), count);
        assert!(option("no-such-option").is_none());
    }
}
