//! Builds the programs as a release has them, so that two builds of one commit have the same bytes.
//!
//! Two things would otherwise differ. The allocator's C code contains the time of its build, which `SOURCE_DATE_EPOCH` in
//! `.cargo/config.toml` fixes. Panic messages and assertions name their source files, whose folders the flags here replace.
//! The bytes still depend on the versions of rustc, the C compiler and the C library.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::binaries::{self, stdout_of, workspace};
use crate::failure::Failure;

pub(crate) const PROGRAMS: [&str; 4] = ["idemd", "walctl", "idem-gateway", "idemctl"];

/// Builds [`PROGRAMS`] with the cargo `flags`, which select the profile and the target. Returns their paths.
pub(crate) fn programs(flags: &[&str]) -> Result<[PathBuf; 4], Failure> {
    let [idemd] = build(flags, &["idem-server"], ["idemd"])?;
    // Cargo unifies features per invocation. A separate build keeps the clients' features out of the server.
    let clients = ["walctl", "idem-gateway", "idemctl"];
    let [walctl, gateway, idemctl] = build(flags, &clients, clients)?;
    Ok([idemd, walctl, gateway, idemctl])
}

/// Like [`binaries::build`], but without the builder's paths. Cargo compiles everything again after a change of these flags,
/// so every task with a release build uses this function.
pub(crate) fn build<const N: usize>(
    flags: &[&str],
    packages: &[&str],
    names: [&str; N],
) -> Result<[PathBuf; N], Failure> {
    let (mut rust_flags, mut c_flags) = (Vec::new(), Vec::new());
    for (folder, replacement) in replaced_folders()? {
        let mapping = format!("{}={replacement}", folder.display());
        rust_flags.push(format!("--remap-path-prefix={mapping}"));
        c_flags.push(format!("'-ffile-prefix-map={mapping}'"));
    }
    // These variables win over the builder's own flags, wherever those are set. Both encodings permit a space in a folder's name.
    let mut cargo = binaries::cargo();
    cargo
        .env("CARGO_ENCODED_RUSTFLAGS", rust_flags.join("\x1f"))
        .env("CFLAGS", c_flags.join(" "))
        .env("CC_SHELL_ESCAPED_FLAGS", "1");
    binaries::build_with(cargo, &[flags, &["--locked"]].concat(), packages, names)
}

/// Each folder with source files, and the name that the programs give it. The last match wins.
fn replaced_folders() -> Result<[(PathBuf, String); 3], Failure> {
    let cargo_home = std::env::var_os("CARGO_HOME")
        .map(PathBuf::from)
        .or_else(|| Some(std::env::home_dir()?.join(".cargo")))
        .ok_or_else(|| Failure::new("cargo's home is unknown; set CARGO_HOME"))?;
    let sysroot = stdout_of(Command::new("rustc").args(["--print", "sysroot"]))?;
    let version = stdout_of(Command::new("rustc").args(["--version", "--verbose"]))?;
    let commit = version
        .lines()
        .find_map(|line| line.strip_prefix("commit-hash: "));
    Ok([
        (workspace(), ".".to_owned()),
        (cargo_home, "/cargo".to_owned()),
        // With the component rust-src, rustc names the local copy of the standard library. Without it, rustc uses this name.
        (
            Path::new(sysroot.trim()).join("lib/rustlib/src/rust"),
            format!("/rustc/{}", commit.unwrap_or_default()),
        ),
    ])
}
