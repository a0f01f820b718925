//! Builds for arm64 on an x86 host, and runs the results under qemu-user.
//!
//! The compiler is Debian 12's, unpacked below the build directory, so the package needs no newer C library than that.

use std::fs::{self, File};
use std::io::Read;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, ensure};

use crate::workspace::Workspace;
use crate::{process, setup};

pub const TARGET: &str = "aarch64-unknown-linux-gnu";

/// The start of the names of the cross tools, such as `strip`.
const TOOL_PREFIX: &str = "aarch64-linux-gnu-";

/// The command that runs a program, with the cross compiler's C library.
const EMULATOR: [&str; 3] = ["qemu-aarch64-static", "-L", "/usr/aarch64-linux-gnu"];

const UNPACK_SCRIPT: &str = include_str!("arm64/unpack-rust.sh");

/// The crates that decide the bytes on disks and wires.
const FORMATS_AND_PROTOCOLS: [&str; 6] =
    ["cluster-format", "drbd-format", "gfs2-format", "gluster-erasure", "gluster-format", "gluster-rpc"];

/// Whether `binary` is for arm64, and this host is not.
pub fn is_foreign(binary: &Path) -> anyhow::Result<bool> {
    const EM_AARCH64: u16 = 183;
    let mut header = [0; 20];
    File::open(binary)
        .and_then(|mut file| file.read_exact(&mut header))
        .with_context(|| format!("reading {}", binary.display()))?;
    Ok(!cfg!(target_arch = "aarch64") && header.ends_with(&EM_AARCH64.to_le_bytes()))
}

/// The command that runs `binary`, in the emulator if it is foreign.
pub fn command(binary: &Path) -> anyhow::Result<Command> {
    if !is_foreign(binary)? {
        return Ok(Command::new(binary));
    }
    let mut emulator = Command::new(EMULATOR[0]);
    emulator.args(&EMULATOR[1..]).arg(binary);
    Ok(emulator)
}

/// The `strip` for `binary`.
pub fn strip(binary: &Path) -> anyhow::Result<Command> {
    Ok(Command::new(format!("{}strip", if is_foreign(binary)? { TOOL_PREFIX } else { "" })))
}

/// Makes a release build of `lockstep`, and returns its path.
pub fn build(workspace: &Workspace) -> anyhow::Result<PathBuf> {
    process::run(cargo(workspace, "build")?.args(["--release", "--bins", "--package", "lockstep"]))?;
    Ok(directory(workspace).join(TARGET).join("release/lockstep"))
}

/// Runs the tests of the formats and protocols.
pub fn test(workspace: &Workspace) -> anyhow::Result<bool> {
    let mut cargo = cargo(workspace, "test")?;
    cargo
        .args(["--tests", "--no-fail-fast"])
        .args(FORMATS_AND_PROTOCOLS.map(|name| format!("--package={name}")));
    process::succeeds(cargo.env("CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_RUNNER", EMULATOR.join(" ")))
}

/// Another compiler would rebuild the host's build scripts and macros, so it has a build directory of its own.
fn directory(workspace: &Workspace) -> PathBuf {
    workspace.target_dir().join("arm64")
}

fn cargo(workspace: &Workspace, subcommand: &str) -> anyhow::Result<Command> {
    ensure!(cfg!(target_arch = "x86_64"), "only an x86-64 host cross-builds; an arm64 host needs no --arm64");
    ensure!(setup::quietly("arm64")?, "the cross compiler is missing: run `cargo xtask setup arm64` as root");
    let directory = directory(workspace);
    let mut cargo = process::cargo(workspace.root());
    cargo.args([subcommand, "--locked", "--target", TARGET, "--target-dir"]).arg(&directory);
    // Debian's compiler lags behind the workspace's `rust-version`.
    cargo.arg("--ignore-rust-version");
    cargo.env("RUSTC", unpack_compiler(&directory.join("rust"))?);
    cargo.env("CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER", format!("{TOOL_PREFIX}gcc"));
    Ok(cargo)
}

/// Returns the path of `rustc`. The script writes it last.
fn unpack_compiler(directory: &Path) -> anyhow::Result<PathBuf> {
    let rustc = directory.join("rustc");
    if !rustc.exists() {
        fs::create_dir_all(directory)?;
        process::run(Command::new("sh").args(["-c", UNPACK_SCRIPT]).current_dir(directory))?;
    }
    Ok(rustc)
}
