//! The program behind `cargo xtask linearizability`.

#![forbid(unsafe_code)]

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;
use std::{fs, io};

use clap::Parser;
use idem_harness::process::binaries::target_directory;

const TMPFS_MAGIC: rustix::fs::FsWord = 0x0102_1994;

/// Runs two shards with default settings under random faults, and lets Porcupine check the replies. Needs Go and strace.
#[derive(Parser)]
#[command(bin_name = "cargo xtask linearizability")]
struct Cli {
    /// Inject faults for this long, and then until each kind has taken effect.
    #[arg(long, value_name = "N", default_value_t = 60, value_parser = clap::value_parser!(u64).range(..=86_400))]
    seconds: u64,
    /// Selects the faults and the commands, but not the timing [default: the current time]
    #[arg(long, value_name = "N")]
    seed: Option<u64>,
    /// A new or empty directory on a disk, for the data, the logs and the history [default: target/linearizability/TIME]
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
}

fn main() -> ExitCode {
    let Cli { seconds, seed, out } = Cli::parse();
    let now = jiff::Timestamp::now().as_second().unsigned_abs();
    let seed = seed.unwrap_or(now);
    let out = out.unwrap_or_else(|| target_directory().join(format!("linearizability/{now}")));
    if let Err(error) = prepare(&out) {
        eprintln!(
            "linearizability: cannot use {}: {error}; choose another --out",
            out.display()
        );
        return ExitCode::FAILURE;
    }
    println!(
        "Running with --seconds {seconds} --seed {seed} in {}",
        out.display()
    );
    match idem_linearizability::run(Duration::from_secs(seconds), seed, &out) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!(
                "linearizability: {error}; the seed was {seed}, and the files are in {}",
                out.display()
            );
            ExitCode::FAILURE
        }
    }
}

fn prepare(out: &Path) -> io::Result<()> {
    fs::create_dir_all(out)?;
    if fs::read_dir(out)?.next().is_some() {
        return Err(io::Error::other("the directory is not empty"));
    }
    if rustix::fs::statfs(out)?.f_type == TMPFS_MAGIC {
        return Err(io::Error::other(
            "the directory is in memory, where a sync does nothing",
        ));
    }
    Ok(())
}
