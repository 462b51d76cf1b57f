//! The longest time without an acknowledged write during each [`Outage`]. No node has a core of its own.

use idem_harness::cluster::outage::{Outage, Stage};

use crate::options::Options;
use crate::server::{Testbed, idemd_options};

/// The concurrent TLS handshakes per node.
const FLOOD: usize = 900;

/// One trial.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Gap {
    outage: Outage,
    longest_ms: f64,
}

/// The gaps of one outage.
pub(crate) fn milliseconds(gaps: &[Gap], outage: Outage) -> impl Iterator<Item = f64> {
    gaps.iter()
        .filter(move |gap| gap.outage == outage)
        .map(|gap| gap.longest_ms)
}

/// Runs the outages in turn, and repeats that. It skips those that the machine does not permit.
pub(crate) fn measure(testbed: &Testbed, options: &Options) -> Vec<Gap> {
    let stage = Stage {
        options: idemd_options(testbed)
            .spilling()
            .option("wal-segment-bytes", "1mb"),
        dir: Some(testbed.root.clone()),
        flood: FLOOD,
        compares_directories: false,
    };
    let mut gaps = Vec::new();
    for turn in 0..options.fault_repetitions {
        for (outage, label, _) in Outage::ALL.into_iter().take(options.outages) {
            match stage.run(outage, turn) {
                Ok(longest) => {
                    eprintln!("repetition {}: {label}: no write for {longest:.2?}", turn + 1);
                    gaps.push(Gap {
                        outage,
                        longest_ms: longest.as_secs_f64() * 1e3,
                    });
                }
                Err(reason) => eprintln!("skipping {label}: {reason}"),
            }
        }
    }
    gaps
}
