//! Finds the libraries of a program without running it, so that it may be for another architecture.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, bail, ensure};

use crate::Tree;

/// Adds `program` as `path`, with its dynamic linker, its libraries and their licences. Returns its architecture.
pub fn add(files: &mut Tree, program: &Path, path: &str) -> anyhow::Result<&'static str> {
    let description = describe(program)?;
    let (architecture, triple) = match &description {
        text if text.contains("X86-64") => ("amd64", "x86_64-linux-gnu"),
        text if text.contains("AArch64") => ("arm64", "aarch64-linux-gnu"),
        _ => bail!("{} is neither for x86-64 nor for arm64", program.display()),
    };
    files.add_copy(path, 0o755, program)?;
    let Some(linker) = bracketed(&description, "[Requesting program interpreter: ").next() else {
        return Ok(architecture);
    };
    let linker_name = linker.rsplit('/').next().unwrap_or(&linker).to_owned();
    files.add_copy(&linker, 0o755, &find(triple, &linker_name)?)?;
    let mut known = vec![linker_name];
    let mut needed: Vec<String> = bracketed(&description, "Shared library: [").collect();
    while let Some(name) = needed.pop() {
        if !known.contains(&name) {
            let library = find(triple, &name)?;
            files.add_copy(format!("/lib/{triple}/{name}"), 0o755, &library)?;
            needed.extend(bracketed(&describe(&library)?, "Shared library: ["));
            known.push(name);
        }
    }
    for package in ["libc6", "libgcc-s1"] {
        let notice = Path::new("/usr/share/doc").join(package).join("copyright");
        // Minimal systems are installed without /usr/share/doc.
        if notice.exists() {
            files.add_copy(&notice, 0o644, &notice)?;
        }
    }
    Ok(architecture)
}

fn describe(file: &Path) -> anyhow::Result<String> {
    let mut readelf = Command::new("readelf");
    readelf.env("LC_ALL", "C").args(["--wide", "--file-header", "--program-headers", "--dynamic"]).arg(file);
    let output = readelf.output().context("cannot run readelf")?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr).trim());
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// The texts between `opening` and the next `]`.
fn bracketed(description: &str, opening: &str) -> impl Iterator<Item = String> {
    description.split(opening).skip(1).filter_map(|rest| Some(rest.split_once(']')?.0.to_owned()))
}

/// Looks where Debian has native libraries, and those for cross-building.
fn find(triple: &str, name: &str) -> anyhow::Result<PathBuf> {
    let directories = [format!("/usr/lib/{triple}"), format!("/lib/{triple}"), format!("/usr/{triple}/lib")];
    let found =
        directories.iter().map(|directory| Path::new(directory).join(name)).find(|path| path.exists());
    found.with_context(|| {
        format!("{name} is in none of {}: build the image on Debian or Ubuntu", directories.join(", "))
    })
}
