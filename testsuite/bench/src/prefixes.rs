//! The part `prefixes`: what does `key-prefixes` cost? One server lists 64 prefixes with limits, and the other lists none.

use idem_harness::process::Policy;

use super::failure::Failure;
use super::options::Options;
use super::pair::{Comparison, compare};
use super::pin;
use super::server::{Server, Testbed, idemd_options};
use super::wire::Dialect;

/// Measures one round.
pub(crate) fn round(testbed: &Testbed, options: &Options, round: usize) -> Result<Vec<Comparison>, Failure> {
    let start = |name: &str, prefixes: &str| {
        let flags = idemd_options(testbed, Policy::Always).option("key-prefixes", prefixes);
        let server = pin::on_server_core(testbed.cores, || {
            Server::start_with(&testbed.root.join(name), &flags)
        })?;
        if options.wait_for_idle {
            server.wait_for_idle()?;
        }
        Ok::<_, Failure>(server)
    };
    // The keys of the load match the first prefix, in 12 of their 20 bytes.
    let prefixes: String = (0..64)
        .map(|team| format!("order:{team:06}=1000000000,"))
        .collect();
    let pair = [start("tested", &prefixes)?, start("reference", "")?];
    let comparisons = compare(&pair, &Dialect::Idem, options, round)?;
    pair.into_iter().try_for_each(Server::kill_and_remove)?;
    Ok(comparisons)
}
