//! The program `idemd`: parses the flags, sets up the process and runs the server.

mod dev;

use std::io::Write;

use tokio::runtime::LocalOptions;

use self::dev::DevServer;
use crate::config::{self, Flags, LogFormat, Options};
use crate::lifecycle::{Settings, run};
use crate::os::exit::{Exit, exit_on_panic};
use crate::os::{cgroup, logging, platform, reload};
use crate::sabotage::Sabotage;

/// Runs the program `idemd` with the arguments of this process. The flags override `settings`.
pub fn main(mut settings: Settings) -> Exit {
    let _flush = logging::start_queue();
    exit_on_panic();
    if let Err(error) = reload::start() {
        return fail(Exit::Failure, &format!("cannot handle SIGHUP: {error}"));
    }
    let flags = match Flags::parse(std::env::args_os()) {
        Ok(flags) => flags,
        Err(error) => {
            return match idem_options::print_flag_error(&error) {
                0 => Exit::Clean,
                _ => Exit::WrongFlag,
            };
        }
    };
    // Later, an invalid value could also come from the file.
    if let Err(error) = flags.apply(&mut Options::default()) {
        return fail(Exit::WrongFlag, &error.to_string());
    }
    if let Some(text) = flags.generate() {
        return match writeln!(std::io::stdout(), "{text}") {
            Err(error) if error.kind() != std::io::ErrorKind::BrokenPipe => {
                fail(Exit::Failure, &error.to_string())
            }
            Ok(()) | Err(_) => Exit::Clean,
        };
    }
    // The temporary directory lives until this function returns.
    let mut dev = None;
    if flags.has("dev") {
        match DevServer::create(&flags) {
            Ok(server) => dev = Some(server),
            Err((exit, message)) => return fail(exit, &message),
        }
        settings.is_development = true;
        settings.on_ready = Some(dev::greet);
    }
    let defaults = dev.as_ref().map_or_else(Options::default, DevServer::defaults);
    let cgroup_limit = if Sabotage::ignores_cgroup() {
        Ok(None)
    } else {
        cgroup::memory_limit_bytes()
    };
    let defaults = defaults.within_cgroup(cgroup_limit.clone().unwrap_or(None));
    let options = match config::load_over(defaults, &flags) {
        Ok(options) => options,
        Err(error) if config::is_error_of_flags(&error, &flags) => {
            return fail(Exit::WrongFlag, &error.to_string());
        }
        Err(error) => return fail(Exit::Usage, &error.to_string()),
    };
    let levels = logging::install(options.log_level, options.log_format == LogFormat::Json);
    if let Some(limit_bytes) = options.cgroup_limit_bytes {
        tracing::info!(
            limit_bytes,
            maxmemory = options.maxmemory,
            "the cgroup limits the memory"
        );
    }
    if let Err(reason) = cgroup_limit {
        tracing::warn!("the cgroup's memory limit is unknown: {reason}; set maxmemory");
    }
    for warning in config::warnings(&options) {
        tracing::warn!("{warning}");
    }
    settings.config_file = flags.config().cloned();
    settings.levels = levels;
    platform::use_small_pages();
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let runtime = match builder.enable_all().build_local(LocalOptions::default()) {
        Ok(runtime) => runtime,
        Err(error) => return fail(Exit::Failure, &format!("cannot start the async runtime: {error}")),
    };
    // The core loop runs as a task because waking the `block_on` future costs a system call.
    let serving = runtime.spawn_local(async move {
        let result = run(options, settings).await;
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

/// Prints the reason for an exit on stderr, regardless of the log level.
fn fail(exit: Exit, message: &str) -> Exit {
    idem_stderr::write_last(&format!("idemd: {message}\n"));
    exit
}
