//! PostgreSQL's side of the part `capacity`.

use super::disk::{Device, disk_bytes, evict, written_bytes};
use super::figures::{CONNECTIONS, Fill, PostgresRound, SAMPLE_EVERY};
use crate::failure::Failure;
use crate::options::Options;
use crate::postgres::{FILL, Postgres, REPLAY, stop};
use crate::server::Testbed;

/// PostgreSQL gets a tenth of the operations, which takes about as long, and at most this many.
const OPERATIONS_MAX: u64 = 500_000;

/// Returns `None` if PostgreSQL cannot run on this machine.
pub(super) fn measure(testbed: &Testbed, options: &Options) -> Result<Option<PostgresRound>, Failure> {
    let Some(postgres) = Postgres::find(testbed) else {
        return Ok(None);
    };
    let server = postgres.create()?;
    let device = Device::watch(&postgres.dir);
    let each = (options.operations / 10)
        .min(OPERATIONS_MAX)
        .div_ceil(CONNECTIONS);
    let operations = each * CONNECTIONS;
    let pgbench = |script, each: u64| {
        let flags = [
            format!("--transactions={each}"),
            "--define=step=0".to_owned(),
            format!("--define=operations={operations}"),
        ];
        postgres.pgbench(script, CONNECTIONS, options, &flags)
    };
    let rate = pgbench(FILL, each)?;
    postgres.sql("CHECKPOINT")?;
    let fill = Fill {
        operations,
        rate,
        written_bytes: written_bytes(server.pid())?,
        device_bytes: device.written_bytes(),
        disk_bytes: disk_bytes(&postgres.dir)?,
    };
    eprintln!("PostgreSQL completed {operations} operations at {rate:.0}/s");
    // Autovacuum would otherwise do this during the replays.
    postgres.sql("VACUUM ANALYZE")?;
    stop(&server);
    evict(&postgres.dir)?;
    let server = postgres.start()?;
    let replay_rate = pgbench(REPLAY, each.div_ceil(SAMPLE_EVERY))?;
    postgres.remove(&server)?;
    Ok(Some(PostgresRound {
        version: postgres.version,
        fill,
        replay_rate,
    }))
}
