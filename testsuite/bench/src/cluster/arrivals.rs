//! The part `arrivals`: the latency of an operation at a fixed arrival rate, on three nodes of idemd and of PostgreSQL.

use std::time::Duration;
use std::{fs, thread};

use hdrhistogram::Histogram;

use super::replicated::{Setup, Standbys, register_version, start_idemd, take_latencies};
use crate::failure::Failure;
use crate::open_loop::{self, CONNECTIONS, PER_SECOND, ask};
use crate::options::Options;
use crate::postgres::{FILL, Postgres};
use crate::server::{Server, Testbed, info};

/// A run lasts this many phases: ten minutes by default.
const PHASES: u32 = 600;
/// With the default options, ten minutes would have three Seals, no merge and no scrub.
const MORE_MAINTENANCE: &str = "CONFIG SET snapshot-wal-bytes 64mb scrub-interval-seconds 60";

/// One round. The latencies are in nanoseconds.
#[derive(Clone, Debug)]
pub(crate) struct Arrivals {
    /// A cluster of three.
    pub idemd: Histogram<u64>,
    /// A primary that waits for one of two standbys, if PostgreSQL is installed.
    pub postgres: Option<Histogram<u64>>,
}

/// Measures one round. Every second round begins with PostgreSQL.
pub(crate) fn round(testbed: &Testbed, options: &Options, round: usize) -> Result<Arrivals, Failure> {
    let is_quick = !options.wait_for_idle;
    let duration = if is_quick {
        Duration::from_secs(1)
    } else {
        PHASES * options.phase_time
    };
    let idemd = || measure_idemd(testbed, options, duration);
    let postgres = || {
        Postgres::find(testbed)
            .map(|postgres| measure_postgres(&postgres, options, duration))
            .transpose()
    };
    // The fields are evaluated in the order in which they are written.
    Ok(match round % 2 {
        0 => Arrivals {
            idemd: idemd()?,
            postgres: postgres()?,
        },
        _ => Arrivals {
            postgres: postgres()?,
            idemd: idemd()?,
        },
    })
}

fn measure_idemd(
    testbed: &Testbed,
    options: &Options,
    duration: Duration,
) -> Result<Histogram<u64>, Failure> {
    let servers = start_idemd(
        testbed,
        options,
        Setup {
            is_postgres: false,
            is_replicated: true,
        },
    )?;
    for server in &servers {
        let reply = ask(&mut server.client()?, MORE_MAINTENANCE)?;
        if reply != "OK" {
            return Err(Failure::new(format!("{MORE_MAINTENANCE}: {reply}")));
        }
    }
    let primary = &servers[0];
    let version = register_version(primary)?;
    let served = open_loop::beside(primary, options.result_bytes, || {
        thread::sleep(duration);
        Ok(())
    })?;
    if served.errors > 0 {
        return Err(Failure::new(format!("{} operations have failed", served.errors)));
    }
    if register_version(primary)? != version {
        return Err(Failure::new(
            "the run is invalid: the cluster's register changed; repeat it on an idle machine",
        ));
    }
    // Fewer indexes than result files show the merges.
    for name in ["result_files", "index_files", "scrub_passes"] {
        eprintln!(
            "the primary ends with {name}:{}",
            info(&mut primary.client()?, name)?
        );
    }
    servers.into_iter().try_for_each(Server::kill_and_remove)?;
    Ok(served.latency)
}

fn measure_postgres(
    postgres: &Postgres,
    options: &Options,
    duration: Duration,
) -> Result<Histogram<u64>, Failure> {
    let server = postgres.create()?;
    let standbys = Standbys::start(postgres)?;
    let logs = postgres.dir.with_extension("latencies");
    fs::create_dir(&logs).map_err(Failure::io(logs.display()))?;
    // `--time` includes the time to connect. On a busy machine, a quick run could thus end without any operation.
    let limit = match options.phase_operations {
        u64::MAX => format!("--time={}", duration.as_secs().max(1)),
        operations => format!("--transactions={}", operations.div_ceil(CONNECTIONS)),
    };
    let flags = [
        format!("--rate={PER_SECOND}"),
        limit,
        "--define=step=0".to_owned(),
        "--log".to_owned(),
        format!("--log-prefix={}/log", logs.display()),
    ];
    postgres.pgbench(FILL, CONNECTIONS, options, &flags)?;
    standbys.check(postgres)?;
    standbys.remove()?;
    postgres.remove(&server)?;
    take_latencies(&logs).map_err(Failure::io(logs.display()))
}
