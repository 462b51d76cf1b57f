//! Configuration. At startup, [`load`] applies the defaults, the file and the flags, in this order. It then checks for
//! contradictions.
//!
//! [`table`] declares each option once. [`live`] uses the same declarations and checks for CONFIG SET. Validation opens
//! no directory or socket.

pub mod cli;
mod cluster;
mod error;
pub mod file;
pub mod live;
mod memory;
mod options;
mod row;
mod secret;
pub mod settings;
pub mod size;
mod syntax;
pub mod table;
mod validate;
mod validate_tls;
mod values;

pub use cli::Flags;
pub use cluster::check_cluster_node;
pub(crate) use cluster::is_loopback;
pub use error::ConfigError;
pub use live::Configuration;
pub use secret::Secret;
pub use settings::settings;
pub use table::Options;
pub use validate::{check, warnings};
pub use values::{Announced, LogFormat};

/// Builds the options from the flags and the `--config` file.
///
/// # Errors
/// An option is unknown, invalid or contradicts another option.
pub fn load(flags: &Flags) -> Result<Options, ConfigError> {
    load_over(Options::default(), flags)
}

/// Like [`load`], with `options` as the defaults.
pub(crate) fn load_over(mut options: Options, flags: &Flags) -> Result<Options, ConfigError> {
    if let Some(path) = flags.config() {
        file::load_file(path, &mut options)?;
    }
    apply_and_check(flags, &mut options)?;
    if !options.cluster_nodes.is_empty() {
        // CONFIG GET shows the default too.
        options.given_cluster_name = options.cluster_name().to_owned();
    }
    Ok(options)
}

/// Whether the flags give `error` by themselves, without the file and the machine's limit on memory.
pub(crate) fn is_error_of_flags(error: &ConfigError, flags: &Flags) -> bool {
    apply_and_check(flags, &mut Options::default()).is_err_and(|alone| alone == *error)
}

fn apply_and_check(flags: &Flags, options: &mut Options) -> Result<(), ConfigError> {
    flags.apply(options)?;
    validate_tls::close_port_zero(options);
    check(options)?;
    validate::check_start(options)
}
