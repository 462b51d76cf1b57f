//! The `idemd` binary.

use std::process::ExitCode;

use idem_server::lifecycle::Settings;

/// With many small, short-lived entries, mimalloc keeps resident memory close to used memory.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    idem_server::program::main(Settings::default()).into()
}
