//! Divides the memory limit of a cgroup, so that a full server answers `OOM` before the kernel kills it.
//!
//! | limit | `maxmemory` | `client-buffers-total` | `result-memory-bytes` | rest |
//! |---|---|---|---|---|
//! | 256 MiB | 128 | 16 | 16 | 96 |
//! | 1 GiB | 742 | 64 | 64 | 154 |
//! | 4 GiB | 3072 | 256 | 256 | 512 |
//!
//! Results count against `maxmemory`, but need a share too, because COMPLETE still works at that limit. The rest is for
//! the buffers of the log, of snapshots and of links, which have fixed sizes, and for the allocator's free space.

use idem_engine::MemoryLimit;

use super::error::ConfigError;
use super::size::format_size;
use super::table::Options;

const MB: u64 = 1 << 20;

/// The program, and its buffers of a fixed size.
const FIXED_BYTES: u64 = 96 * MB;

/// The smallest limit for a node with data.
const LIMIT_BYTES_MIN: u64 = 128 * MB;

/// The share of `maxmemory`, in whole MiB.
fn data_share(limit: u64) -> u64 {
    let bytes = (limit / 4 * 3).min(limit.saturating_sub(FIXED_BYTES) * 4 / 5);
    (bytes / MB).max(1) * MB
}

/// The share of the clients' buffers, and that of the results, in whole MiB.
fn buffer_share(limit: u64) -> u64 {
    (limit / 16 / MB).max(1) * MB
}

impl Options {
    /// Lowers these defaults to their shares of a cgroup's limit.
    #[must_use]
    pub(crate) fn within_cgroup(self, limit_bytes: Option<u64>) -> Options {
        let Some(limit) = limit_bytes else {
            return self;
        };
        let buffers = usize::try_from(buffer_share(limit)).unwrap_or(usize::MAX);
        Options {
            cgroup_limit_bytes: limit_bytes,
            maxmemory: data_share(limit),
            client_buffers_total: self.client_buffers_total.min(buffers),
            result_memory_bytes: self.result_memory_bytes.min(buffer_share(limit)),
            ..self
        }
    }

    /// The memory options, as the engine's type. In a cgroup, the filters take from the share of `maxmemory`, because they
    /// grow with the result files. So does an unusual amount of free space between the entries, `free_bytes`.
    pub fn memory_limit(&self, filter_bytes: u64, free_bytes: u64) -> MemoryLimit {
        let left = |limit: u64| {
            let taken = filter_bytes + free_bytes.saturating_sub(limit / 32);
            // The engine would take 0 for no limit.
            data_share(limit).saturating_sub(taken / MB * MB).max(1)
        };
        MemoryLimit {
            bytes: self.maxmemory.min(self.cgroup_limit_bytes.map_or(u64::MAX, left)),
            policy: self.maxmemory_policy,
            idem_evictable: self.idem_evictable,
        }
    }

    /// Fails if a start has loaded so much that the kernel would soon kill it. A full server's data always fits.
    pub(crate) fn check_loaded(&self, used_bytes: u64) -> Result<(), String> {
        match self.cgroup_limit_bytes {
            Some(limit) if used_bytes > data_share(limit).midpoint(limit) => Err(format!(
                "the data in {} does not fit into the cgroup's memory limit of {}; raise that limit, and keep the directory",
                self.dir.display(),
                format_size(limit),
            )),
            _ => Ok(()),
        }
    }
}

/// Rejects a limit that is too small for the server, and an option above its share.
pub(super) fn check(options: &Options) -> Result<(), ConfigError> {
    let Some(limit) = options.cgroup_limit_bytes else {
        return Ok(());
    };
    if limit < LIMIT_BYTES_MIN && !options.witness {
        return Err(ConfigError::new(format!(
            "the cgroup's memory limit is only {}; raise it to at least {}",
            format_size(limit),
            format_size(LIMIT_BYTES_MIN),
        )));
    }
    for (name, bytes, share) in [
        ("maxmemory", options.maxmemory, data_share(limit)),
        (
            "client-buffers-total",
            options.client_buffers_total as u64,
            buffer_share(limit),
        ),
        (
            "result-memory-bytes",
            options.result_memory_bytes,
            buffer_share(limit),
        ),
    ] {
        if !(1..=share).contains(&bytes) {
            let value = match bytes {
                0 => "0 (no limit)".to_owned(),
                _ => format_size(bytes),
            };
            return Err(ConfigError::new(format!(
                "{name} is {value}, but the cgroup's memory limit of {} allows at most {}; lower or omit the option, or raise that limit",
                format_size(limit),
                format_size(share),
            )));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::{FIXED_BYTES, MB, Options, check};

    #[test]
    fn the_defaults_fit_each_limit_and_the_filters_shrink_maxmemory() {
        for limit in (128..20_000).map(|mb| mb * MB) {
            let options = Options::default().within_cgroup(Some(limit));
            check(&options).unwrap();
            let data = options.maxmemory + options.result_memory_bytes;
            options.check_loaded(data).unwrap();
            assert!(data + options.client_buffers_total as u64 + FIXED_BYTES * 7 / 8 <= limit);
        }
        let options = Options::default().within_cgroup(Some(4096 * MB));
        let limits = [0, 1000 * MB, 5000 * MB].map(|filters| options.memory_limit(filters, 128 * MB).bytes);
        assert_eq!(limits, [3072 * MB, 2072 * MB, 1]);
        assert_eq!(options.memory_limit(0, 200 * MB).bytes, 3000 * MB);
        assert_eq!(Options::default().memory_limit(5000 * MB, 0).bytes, 0);
    }
}
