//! Compares the rates of BEGIN and COMPLETE on two idemd servers, in an order that alternates between rounds.

use super::convert::to_f64;
use super::failure::Failure;
use super::load::{Connections, Measurement, Numbers, Plan, Shape, Stop};
use super::options::Options;
use super::server::Server;
use super::wire::{Dialect, Phase};

const SHAPES: [Shape; 2] = [Shape::new(50, 1), Shape::new(50, 16)];

/// One phase on two servers.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Comparison {
    /// Connections and pipeline depth.
    pub shape: Shape,
    /// `Begin` or `Complete`.
    pub phase: Phase,
    /// Operations per second on the server under test, and on its reference.
    pub rates: [f64; 2],
}

pub(super) fn compare(
    pair: &[Server; 2],
    dialect: &Dialect,
    options: &Options,
    round: usize,
) -> Result<Vec<Comparison>, Failure> {
    let mut comparisons = Vec::new();
    // The first unused operation number of each server.
    let mut first = [options.records; 2];
    for shape in SHAPES {
        let mut begun = [options.phase_operations; 2];
        for phase in [Phase::Begin, Phase::Complete] {
            let mut rates = [0.0; 2];
            for side in [round % 2, 1 - round % 2] {
                let stop = Stop::After(options.phase_time, begun[side]);
                let measured = run(&pair[side], dialect, shape, phase, first[side], stop)?;
                rates[side] = to_f64(measured.operations) / measured.elapsed.as_secs_f64();
                if phase == Phase::Begin {
                    begun[side] = measured.operations;
                }
            }
            comparisons.push(Comparison { shape, phase, rates });
        }
        first = [first[0] + begun[0], first[1] + begun[1]];
    }
    Ok(comparisons)
}

pub(super) fn run(
    server: &Server,
    dialect: &Dialect,
    shape: Shape,
    phase: Phase,
    first: u64,
    stop: Stop<'_>,
) -> Result<Measurement, Failure> {
    Connections::open(server.address(), dialect, shape.connections)?.run(&Plan {
        phase,
        depth: shape.depth,
        numbers: Numbers::From(first),
        stop,
    })
}
