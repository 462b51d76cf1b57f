//! Counts the instructions and allocations of the common commands, and fails if one is 5 % above its recorded count.
//!
//! Timed runs on a shared machine differ by half, so they cannot show a small regression. A running server under callgrind
//! is no better: valgrind slows it down fifty times, so its timers and its group commit dominate the count. This program
//! therefore runs the server's components itself, in one thread, with fixed batches, a fixed time and a fixed hash seed.
//!
//! The counts cover the decoder, the engine, the log and the result file. They leave out the kernel, the sockets, the
//! permissions and the replicas. They depend on the compiler and the instruction set.

mod workload;

use std::path::Path;
use std::process::{Command, ExitCode};

use workload::{OPERATIONS, RECORDS, Result};

/// For each phase of [`workload::run`]: its size, the instructions of one command or record, and the allocations of a thousand.
///
/// They are those of Rust 1.100 on x86-64 with AVX2. Lower them after an improvement, and say why if you raise one.
const RECORDED: [(&str, u64, u64, u64); 8] = [
    ("plain BEGIN", OPERATIONS, 4681, 53),
    ("plain COMPLETE", OPERATIONS, 7774, 172),
    ("plain replay", OPERATIONS, 2628, 1),
    ("plain log record", RECORDS, 3109, 44),
    ("library BEGIN", OPERATIONS, 6600, 54),
    ("library COMPLETE", OPERATIONS, 8503, 180),
    ("library replay", OPERATIONS, 3526, 1),
    ("library log record", RECORDS, 3575, 49),
];
const TOLERANCE_PERCENT: u64 = 5;

/// The argument with which this program starts itself under callgrind.
const WORKLOAD_FLAG: &str = "--workload";
/// By default, glibc copies and fills long blocks with one repeated instruction, which callgrind counts once per byte.
const GLIBC_TUNABLES: &str =
    "glibc.cpu.x86_rep_movsb_threshold=1000000000:glibc.cpu.x86_rep_stosb_threshold=1000000000";

fn main() -> Result<ExitCode> {
    if std::env::args().any(|argument| argument == WORKLOAD_FLAG) {
        return workload::run().map(|()| ExitCode::SUCCESS);
    }
    let program = std::env::current_exe()?;
    // The dumps of an earlier run must not pass for new ones.
    let profiles = program.with_extension("profiles");
    if profiles.try_exists()? {
        std::fs::remove_dir_all(&profiles)?;
    }
    std::fs::create_dir(&profiles)?;
    let profile = profiles.join("callgrind.out");
    run_callgrind(&program, &profile)?;

    println!("| phase | instructions | recorded | allocations per 1000 | recorded |\n|---|--:|--:|--:|--:|");
    let mut exit = ExitCode::SUCCESS;
    for (number, (phase, size, recorded_instructions, recorded_allocations)) in (1..).zip(RECORDED) {
        let path = profile.with_added_extension(number.to_string());
        let dump = std::fs::read_to_string(&path).map_err(|error| format!("{}: {error}", path.display()))?;
        let instructions = instructions(&dump).ok_or("callgrind has written no total")? / size;
        let allocations = (1000 * allocations(&dump)).div_ceil(size);
        assert!(
            allocations > 0,
            "each phase allocates a buffer, so the allocator has another name"
        );
        println!(
            "| {phase} | {instructions} | {recorded_instructions} | {allocations} | {recorded_allocations} |"
        );
        if is_above(instructions, recorded_instructions) || is_above(allocations, recorded_allocations) {
            eprintln!(
                "costs: {phase} is over {TOLERANCE_PERCENT} % above its record; {} has the profile",
                path.display()
            );
            exit = ExitCode::FAILURE;
        }
    }
    Ok(exit)
}

fn is_above(count: u64, recorded: u64) -> bool {
    100 * count > (100 + TOLERANCE_PERCENT) * recorded
}

/// Writes one dump per phase, to `PROFILE.1` and so on.
fn run_callgrind(program: &Path, profile: &Path) -> Result {
    #[expect(clippy::disallowed_methods, reason = "no test runs this program")]
    let status = Command::new("valgrind")
        .args(["--quiet", "--tool=callgrind", "--compress-strings=no"])
        .args([
            "--zero-before=costs::workload::counted",
            "--dump-after=costs::workload::counted",
        ])
        .arg(format!("--callgrind-out-file={}", profile.display()))
        .arg(program)
        .arg(WORKLOAD_FLAG)
        .env("GLIBC_TUNABLES", GLIBC_TUNABLES)
        .status()
        .map_err(|error| format!("cannot start valgrind: {error}; install it"))?;
    if !status.success() {
        return Err(format!("the workload has failed: {status}").into());
    }
    Ok(())
}

fn instructions(dump: &str) -> Option<u64> {
    dump.lines()
        .find_map(|line| line.strip_prefix("totals: ")?.parse().ok())
}

/// A dump lists the calls of each function as the lines `cfn=NAME` and `calls=COUNT POSITION`.
fn allocations(dump: &str) -> u64 {
    const ALLOCATORS: [&str; 4] = ["cfn=malloc", "cfn=calloc", "cfn=realloc", "cfn=posix_memalign"];
    let pairs = dump.lines().zip(dump.lines().skip(1));
    let calls = pairs.filter(|(callee, _)| ALLOCATORS.contains(callee));
    calls
        .filter_map(|(_, calls)| {
            calls
                .strip_prefix("calls=")?
                .split(' ')
                .next()?
                .parse::<u64>()
                .ok()
        })
        .sum()
}
