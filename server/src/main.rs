//! The `idemd` binary: parses flags, sets up the process and calls the library.

use std::io::Write;
use std::process::ExitCode;

use idem_server::config::{self, Flags, LogFormat, cli};
use idem_server::lifecycle::{self, Ready, Settings};
use idem_server::os::exit::{Exit, exit_on_panic};
use idem_server::os::logging::{self, Levels};
use idem_server::os::reload;
use tokio::runtime::LocalOptions;

/// With many small, short-lived entries, mimalloc keeps resident memory close to used memory.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    run().into()
}

fn run() -> Exit {
    exit_on_panic();
    if let Err(error) = reload::on_sighup() {
        return fail(Exit::Failure, &format!("cannot handle SIGHUP: {error}"));
    }
    let flags = match Flags::parse(std::env::args_os()) {
        Ok(flags) => flags,
        Err(error) => {
            // clap returns --help and --version as errors. They exit with 0, even if stdout is closed.
            let _ = error.print();
            return if error.use_stderr() {
                Exit::Usage
            } else {
                Exit::Clean
            };
        }
    };
    if let Some(what) = flags.generate() {
        return match cli::generate(what, &mut std::io::stdout()) {
            Err(error) if error.kind() != std::io::ErrorKind::BrokenPipe => {
                fail(Exit::Failure, &error.to_string())
            }
            Ok(()) | Err(_) => Exit::Clean,
        };
    }
    let options = match config::load(&flags) {
        Ok(options) => options,
        Err(error) => return fail(Exit::Usage, &error.to_string()),
    };
    let levels = logging::install(options.log_level.into(), options.log_format == LogFormat::Json);
    for warning in config::warnings(&options) {
        tracing::warn!("{warning}");
    }
    let settings = match settings(&flags, levels) {
        Ok(settings) => settings,
        Err(error) => return fail(Exit::Usage, &error),
    };
    use_small_pages();
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let runtime = match builder.enable_all().build_local(LocalOptions::default()) {
        Ok(runtime) => runtime,
        Err(error) => return fail(Exit::Failure, &format!("cannot start the async runtime: {error}")),
    };
    // The core loop runs as a task because waking the `block_on` future costs a system call.
    let serving = runtime.spawn_local(async move {
        let result = lifecycle::run(options, settings, announce).await;
        result.unwrap_or_else(|error| fail(error.exit, &error.message))
    });
    let exit = match runtime.block_on(serving) {
        Ok(exit) => exit,
        Err(error) => fail(Exit::Failure, &format!("the server task failed: {error}")),
    };
    // Background disk work is crash-safe, so the exit does not wait for it.
    runtime.shutdown_background();
    exit
}

/// Disables transparent huge pages, as Redis does. Faulting in a 2 MiB page stalled all clients for 5 ms on a virtual
/// machine.
fn use_small_pages() {
    if let Err(error) = rustix::thread::disable_transparent_huge_pages(true) {
        tracing::debug!("cannot disable transparent huge pages: {error}");
    }
}

/// Prints the reason for an exit on stderr, regardless of the log level.
fn fail(exit: Exit, message: &str) -> Exit {
    let _ = writeln!(std::io::stderr(), "idemd: {message}");
    exit
}

/// Prints the ready line. A closed stdout does not stop the server.
fn announce(ready: &Ready) {
    let mut out = std::io::stdout();
    let _ = writeln!(out, "{ready}").and_then(|()| out.flush());
}

#[cfg(not(feature = "sabotage"))]
fn settings(flags: &Flags, levels: Levels) -> Result<Settings, String> {
    Ok(Settings {
        config_file: flags.config().cloned(),
        levels,
    })
}

/// Reads the bug to inject from `IDEM_SABOTAGE`. Only test builds have this function.
#[cfg(feature = "sabotage")]
fn settings(flags: &Flags, levels: Levels) -> Result<Settings, String> {
    use idem_cluster::failover::Fault;
    use idem_server::lifecycle::Sabotage;
    let mut sabotage = Sabotage::default();
    let word = std::env::var("IDEM_SABOTAGE").unwrap_or_default();
    match word.as_str() {
        "" => {}
        "reply-before-sync" => sabotage.node = idem_engine::Sabotage::ReplyBeforeSync,
        "message-before-sync" => sabotage.node = idem_engine::Sabotage::MessageBeforeSync,
        "follower-ignores-epoch" => sabotage.follower_ignores_epoch = true,
        "member-removed-early" => sabotage.cluster = Some(Fault::RemoveEarly),
        "member-added-late" => sabotage.cluster = Some(Fault::AddLate),
        "non-member-promoted" => sabotage.cluster = Some(Fault::PromoteNonMember),
        "epoch-reused" => sabotage.cluster = Some(Fault::ReuseEpoch),
        "no-directory-sync" => sabotage.no_directory_sync = true,
        "no-result-sync" => sabotage.no_result_sync = true,
        "listed-result-removed" => sabotage.removes_listed_results = true,
        "deadline-in-second-record" => sabotage.node = idem_engine::Sabotage::DeadlineInSecondRecord,
        _ => {
            return Err(format!("IDEM_SABOTAGE: unknown value `{word}`"));
        }
    }
    let _ = writeln!(
        std::io::stderr(),
        "*** DELIBERATELY BROKEN BUILD (feature `sabotage`, IDEM_SABOTAGE={word}): IT LOSES DATA. FOR TESTS ONLY. ***"
    );
    Ok(Settings {
        config_file: flags.config().cloned(),
        levels,
        sabotage,
    })
}
