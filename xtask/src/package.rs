//! `cargo xtask package`: builds every artifact of a release, with checksums, into `target/package`.
//!
//! Two runs on one commit with the same tools give the same checksums, which `packaging/check/reproducible` checks. [`release`]
//! builds the programs without the builder's paths. Each archive lists its files in a fixed order, with the time `SOURCE_DATE_EPOCH` and fixed permissions.

use std::collections::BTreeSet;
use std::env::consts::ARCH;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use clap::{Args, ValueEnum};

use crate::binaries::{stdout_of, workspace};
use crate::failure::Failure;
use crate::release::{self, PROGRAMS};
use crate::tidy;

const VERSION: &str = env!("CARGO_PKG_VERSION");

/// The quick parts come first, so that their failures waste no release build.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Part {
    /// The Helm chart. Needs helm.
    Helm,
    /// The Go module, as a module proxy serves it. Needs zip.
    Go,
    /// The Node client as an npm package. Needs npm.
    Node,
    /// The Rust clients and the crates that they depend on.
    Crates,
    /// The Python client as a wheel and an sdist. Needs python3 with venv.
    Python,
    /// An unsigned bundle for Maven Central. Needs JDK 25, Maven and zip.
    Java,
    /// The Debian package, linked with this machine's glibc. Needs cargo-deb and dpkg-dev.
    Deb,
    /// A tar archive with static binaries. Needs Rust's musl target and musl-gcc.
    Static,
    /// The wheel idemd-server, with the same binaries. Also needs python3 with venv.
    Wheel,
    /// The npm package with the same binaries, and its launcher idemd-server. Also needs npm.
    Npm,
}

#[derive(Debug, Default, Args)]
pub(crate) struct Options {
    /// Build only these parts. The other artifacts of this version remain.
    #[arg(long, value_enum, value_delimiter = ',', value_name = "PART,…")]
    only: Vec<Part>,
    /// Package development builds, to try a change to the packaging.
    #[arg(long)]
    debug: bool,
}

pub(crate) const OUT: &str = "target/package";

/// Builds the artifacts, and prints their checksums.
pub(crate) fn run(options: &Options) -> Result<(), Failure> {
    tidy::check_copies()?;
    let out = workspace().join(OUT);
    fs::create_dir_all(&out).map_err(Failure::io(out.display()))?;
    // This also removes SHA256SUMS, so a failed run leaves none.
    for name in file_names(&out)? {
        if options.only.is_empty() || !name.contains(VERSION) {
            fs::remove_file(out.join(&name)).map_err(Failure::io(name))?;
        }
    }
    let scratch = tempfile::tempdir_in(&out).map_err(Failure::io(out.display()))?;
    let profile = if options.debug {
        "--profile=dev"
    } else {
        "--release"
    };
    for part in Part::value_variants() {
        match part {
            _ if !options.only.is_empty() && !options.only.contains(part) => {}
            Part::Deb => debian_package(profile, scratch.path(), &out)?,
            Part::Static => static_archive(profile, scratch.path(), &out)?,
            Part::Wheel => pack_programs("build-wheel", profile, scratch.path(), &out)?,
            Part::Npm => pack_programs("build-npm", profile, scratch.path(), &out)?,
            _ => {
                let name = format!("{part:?}").to_lowercase();
                let mut script = Command::new(workspace().join("packaging/build-part"));
                stdout_of(script.args([&name, VERSION]).args([scratch.path(), &out]))?;
            }
        }
    }
    let sums = stdout_of(
        Command::new("env")
            .args(["-C", OUT, "sha256sum"])
            .args(file_names(&out)?),
    )?;
    fs::write(out.join("SHA256SUMS"), &sums).map_err(Failure::io("SHA256SUMS"))?;
    print!("{OUT}/SHA256SUMS:\n{sums}");
    Ok(())
}

/// The artifact of the last run whose name ends with `suffix`.
pub(crate) fn artifact(suffix: &str) -> Result<PathBuf, Failure> {
    let out = workspace().join(OUT);
    let name = file_names(&out)?.into_iter().find(|name| name.ends_with(suffix));
    name.map(|name| out.join(name))
        .ok_or_else(|| Failure::new(format!("{OUT} has no *{suffix}; run `cargo xtask package`")))
}

fn file_names(dir: &Path) -> Result<BTreeSet<String>, Failure> {
    let entries: Vec<_> = fs::read_dir(dir)
        .and_then(Iterator::collect)
        .map_err(Failure::io(dir.display()))?;
    let files = entries.iter().filter(|entry| entry.path().is_file());
    Ok(files
        .map(|entry| entry.file_name().to_string_lossy().into_owned())
        .collect())
}

fn debian_package(profile: &str, scratch: &Path, out: &Path) -> Result<(), Failure> {
    require("cargo-deb", "cargo install --locked cargo-deb")?;
    // cargo-deb looks for the `target/release` assets of server/Cargo.toml below CARGO_TARGET_DIR.
    stage(&[profile], &scratch.join("release"))?;
    stdout_of(
        Command::new("cargo-deb")
            .args(["--package=idem-server", "--no-build", "--no-strip", "--output"])
            .arg(out)
            .env("CARGO_TARGET_DIR", scratch)
            // dpkg-shlibdeps fails if it first finds the libgcc of a compiler that is not Debian's. cargo-deb then only warns,
            // and omits the dependency on glibc.
            .env("LD_LIBRARY_PATH", format!("/usr/lib/{ARCH}-linux-gnu")),
    )
    .map(drop)
}

fn static_archive(profile: &str, scratch: &Path, out: &Path) -> Result<(), Failure> {
    let name = format!("idemd-{VERSION}-{}", static_target());
    let dir = scratch.join(&name);
    stage_static(profile, &dir)?;
    let files = [
        "LICENSE-APACHE",
        "LICENSE-MIT",
        "docs",
        "packaging/examples",
        "packaging/monitoring",
        "packaging/systemd",
    ];
    stdout_of(Command::new("cp").arg("-r").args(files).arg(&dir))?;
    stdout_of(
        Command::new("tar")
            .args(["--sort=name", "--owner=0", "--group=0", "--mode=go=rX"])
            .arg(concat!("--mtime=@", env!("SOURCE_DATE_EPOCH")))
            .arg("-czf")
            .arg(out.join(format!("{name}.tar.gz")))
            .arg("-C")
            .arg(scratch)
            .arg(name),
    )
    .map(drop)
}

/// Lets the script `packaging/SCRIPT` pack the static programs.
fn pack_programs(script: &str, profile: &str, scratch: &Path, out: &Path) -> Result<(), Failure> {
    let dir = scratch.join(script);
    stage_static(profile, &dir)?;
    let mut script = Command::new(workspace().join("packaging").join(script));
    stdout_of(script.arg(dir).arg(out)).map(drop)
}

fn static_target() -> String {
    format!("{ARCH}-unknown-linux-musl")
}

fn stage_static(profile: &str, dir: &Path) -> Result<(), Failure> {
    require("musl-gcc", "apt-get install musl-tools")?;
    stage(&[profile, "--target", &static_target()], dir)
}

/// Builds the programs, and puts them into `dir` with their man pages and completions.
fn stage(flags: &[&str], dir: &Path) -> Result<(), Failure> {
    let binaries = release::programs(flags)?;
    for child in ["man", "completions"] {
        fs::create_dir_all(dir.join(child)).map_err(Failure::io(dir.display()))?;
    }
    for (name, binary) in PROGRAMS.into_iter().zip(binaries) {
        // The symbols stay, so that backtraces and profiles name functions.
        stdout_of(
            Command::new("strip")
                .args(["--strip-debug", "-o"])
                .arg(dir.join(name))
                .arg(&binary),
        )?;
        let generate = |what: &str, file: String| {
            let text = stdout_of(Command::new(&binary).args(["--generate", what]))?;
            fs::write(dir.join(&file), &text).map_err(Failure::io(file))?;
            Ok::<_, Failure>(text)
        };
        generate("completions-bash", format!("completions/{name}"))?;
        generate("completions-fish", format!("completions/{name}.fish"))?;
        generate("completions-zsh", format!("completions/_{name}"))?;
        // Each page refers to the pages of its subcommands, as in `walctl\-verify(1)`.
        let mut suffixes = vec![String::new()];
        while let Some(suffix) = suffixes.pop() {
            let page =
                generate(&format!("man{suffix}"), format!("man/{name}{suffix}.1"))?.replace("\\-", "-");
            let references = page
                .lines()
                .filter_map(|line| line.strip_prefix(name)?.strip_suffix("(1)"));
            suffixes.extend(references.map(String::from));
        }
    }
    stdout_of(Command::new("gzip").arg("-9nr").arg(dir.join("man"))).map(drop)
}

/// Reports a missing tool before the build that needs it.
fn require(tool: &str, install: &str) -> Result<(), Failure> {
    match stdout_of(Command::new(tool).arg("--version")) {
        Ok(_) => Ok(()),
        Err(_) => Err(Failure::new(format!("{tool} is missing; run `{install}`"))),
    }
}
