//! The part `commands`: each command by itself, on idemd and on Redis, with one core for the server and one for the load.

use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};

use crate::load::{Generator, Load, Pace};
use crate::markdown::{spread, table};
use crate::operation::{DAY, Step};
use crate::plan::{Plan, Windows};
use crate::report::{Notes, Report};
use crate::run::{Run, Window};
use crate::systems::{Setup, System, Variant};
use crate::usage;

const RESULT_BYTES: usize = 200;

#[derive(Clone, Copy)]
struct Shape {
    name: &'static str,
    connections: usize,
    /// The commands in flight on each connection.
    depth: usize,
    /// Both systems get this many keys, because a larger table has more cache misses.
    keys: u32,
}

const SHAPES: [Shape; 3] = [
    Shape {
        name: "50 connections",
        connections: 50,
        depth: 1,
        keys: 150_000,
    },
    Shape {
        name: "50 connections, 16 commands in flight",
        connections: 50,
        depth: 16,
        keys: 600_000,
    },
    Shape {
        name: "one connection",
        connections: 1,
        depth: 1,
        keys: 6_000,
    },
];

/// A duplicate changes nothing, so its load repeats the keys for this long.
const READ_SECONDS: u32 = 2;

/// Each command finds the records that the earlier ones have left.
const COMMANDS: [(&str, &[Step]); 4] = [
    ("BEGIN", &[Step::Begin]),
    ("duplicate of a pending key", &[Step::Duplicate]),
    ("COMPLETE", &[Step::Complete]),
    ("replay", &[Step::Replay]),
];

/// A shape on one system. Both systems run one shape before the next begins, so that a ratio compares neighbours in time.
#[derive(Clone, Copy)]
struct Subject {
    shape: Shape,
    setup: Setup,
}

impl std::fmt::Display for Subject {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "{}, {}", self.setup.system, self.shape.name)
    }
}

/// One round of a subject.
struct Round {
    number: usize,
    /// One for each of [`COMMANDS`].
    cells: [Window; 4],
}

pub(crate) fn run(plan: &Plan, report: &mut Report) {
    let setups =
        [System::Idemd, System::Redis].map(|system| Setup::new(system, 0).with(Variant::NoSnapshots));
    let subjects = SHAPES.map(|shape| setups.map(|setup| Subject { shape, setup }));
    let allowed = sched_getaffinity(None).expect("a thread has an affinity");
    let cores = Vec::from_iter((0..CpuSet::MAX_CPU).filter(|core| allowed.is_set(*core)));
    report.alternate(
        plan.short_rounds,
        subjects.as_flattened(),
        |subject, number, notes| Round {
            number,
            cells: measure(plan, subject, &cores, notes),
        },
        |results| render(plan, results),
    );
    sched_setaffinity(None, &allowed).expect("the cores are still allowed");
}

fn measure(plan: &Plan, subject: Subject, cores: &[usize], notes: &mut Notes) -> [Window; 4] {
    // Processes and threads inherit the affinity of the thread that starts them.
    pin(cores[cores.len() - 1]);
    let deployment = subject.setup.start(plan, DAY);
    pin(cores[0]);
    let (pids, shape) = (deployment.pids(), subject.shape);
    COMMANDS.map(|(name, steps)| {
        let is_write = matches!(steps, [Step::Begin | Step::Complete]);
        let (passes, duration) = if is_write {
            (1, DAY)
        } else {
            (usize::MAX, plan.seconds(READ_SECONDS))
        };
        let load = Load {
            steps,
            result_bytes: RESULT_BYTES,
            connections: shape.connections,
            pace: Pace::Closed { depth: shape.depth },
            duration,
        };
        let numbers = std::iter::repeat_n(0..plan.count(shape.keys), passes).flatten();
        let mut generator = Generator::connect(&*deployment, load);
        let before = usage::totals(&pids);
        let mut cell = Run::measure(plan, &*deployment, &mut generator, numbers, Windows::ONE).total;
        if is_write && !plan.is_quick {
            // idemd replaces its used log segments in the background. That cost belongs to this command, not to the next.
            usage::wait_for_background_writes(&pids);
            (cell.cpu_us, cell.written_bytes) = usage::totals(&pids).per_operation(before, cell.operations);
        }
        assert_eq!(cell.snapshots, 0, "the server has begun a snapshot");
        notes.rows.push(cell.row(name));
        cell
    })
}

fn pin(core: usize) {
    let mut set = CpuSet::new();
    set.set(core);
    sched_setaffinity(None, &set).expect("the core is allowed");
}

fn render(plan: &Plan, results: &[(Subject, Vec<Round>)]) -> String {
    let (mut ratios, mut figures) = (Vec::new(), Vec::new());
    for systems @ [(subject, idemd), (_, redis)] in results.as_chunks().0 {
        // A failed measurement leaves a round without its partner.
        let partner = |ours: &Round| redis.iter().find(|theirs| theirs.number == ours.number);
        let pairs = Vec::from_iter(idemd.iter().filter_map(|ours| Some((ours, partner(ours)?))));
        for (index, (command, _)) in COMMANDS.iter().enumerate() {
            let ratio = |figure: fn(&Window) -> f64| {
                spread(&pairs, |(ours, theirs)| {
                    figure(&ours.cells[index]) / figure(&theirs.cells[index])
                })
            };
            ratios.push([
                format!("{}: {command}", subject.shape.name),
                ratio(Window::rate),
                ratio(|cell| cell.p99_ms),
                ratio(|cell| cell.cpu_us),
            ]);
            for (subject, rounds) in systems {
                let column = |figure: fn(&Window) -> f64| spread(rounds, |round| figure(&round.cells[index]));
                figures.push([
                    format!("{subject}: {command}"),
                    column(Window::rate),
                    column(|cell| cell.p99_ms),
                    column(|cell| cell.cpu_us),
                    column(|cell| cell.written_bytes),
                    column(|cell| cell.generator_percent),
                ]);
            }
        }
    }
    format!(
        "Each command ran in a closed loop, with results of {RESULT_BYTES} bytes. BEGIN and COMPLETE ran once for each key, and \
         each kind of duplicate for {:?}. The server had one core, \
         and the generator another. Both servers synced every write, kept all results in memory, and took no snapshot. \
         A ratio compares the two systems within one round.\n\n{}\n{}\n\
         The written bytes are `write_bytes` in `/proc/PID/io`, which can far exceed what the device receives. \
         Where the generator needs nearly its whole core, it limits the rate, and the CPU time compares the servers better.\n",
        plan.seconds(READ_SECONDS),
        table(["idemd ÷ Redis", "rate", "p99", "CPU per command"], ratios),
        table(
            [
                "command",
                "per second",
                "p99, ms",
                "CPU, µs",
                "written, bytes",
                "generator, % of its core"
            ],
            figures
        ),
    )
}
