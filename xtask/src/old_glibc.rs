//! The C library of AlmaLinux 9, from conda-forge, on which a test runs the RPM's binary.

use crate::{process, tools};

pub const NAME: &str = "glibc-2.34";

/// Debian's libgcc needs a newer glibc.
const PACKAGES: [&str; 2] = ["sysroot_linux-64=2.34", "libgcc"];

/// Whether the library is absent and can be installed. Where it cannot, its test is skipped.
pub fn is_missing() -> anyhow::Result<bool> {
    let linker = tools::conda_prefix(NAME)?.join("x86_64-conda-linux-gnu/sysroot/lib64/ld-linux-x86-64.so.2");
    Ok(cfg!(target_arch = "x86_64") && process::is_installed("micromamba") && !linker.exists())
}

pub fn install() -> anyhow::Result<bool> {
    tools::conda_create(NAME, &PACKAGES)
}
