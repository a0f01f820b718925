//! `cargo xtask setup`: lists what is missing, and installs only that. No service is started.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context, bail};

use crate::packages::{NEEDS, Need, need, wanted};
use crate::tools::{NEXTEST, Tool};
use crate::{old_glibc, process};

/// The script that invoke-rc.d consults before it starts a service. Exit status 101 forbids the start.
const POLICY: &str = "/usr/sbin/policy-rc.d";

/// Installs the prerequisites of the named tasks, or of all. Returns false if anything is still missing.
pub fn run(what: &[String], list_only: bool) -> anyhow::Result<bool> {
    let mut rows: Vec<&'static Need> = Vec::new();
    for name in what {
        match need(name) {
            Some(row) => rows.push(row),
            None => bail!("`{name}` is not known to setup; these are: {}", names()),
        }
    }
    if rows.is_empty() {
        rows.extend(NEEDS);
    }
    let missing = Missing::of(&rows)?;
    missing.print();
    if missing.is_empty() {
        return Ok(true);
    }
    if list_only {
        return Ok(false);
    }
    missing.install()
}

/// Installs one task's prerequisites, silently if none is missing. Returns false if any could not be
/// installed.
pub fn quietly(what: &'static str) -> anyhow::Result<bool> {
    let missing = Missing::of(&need(what).into_iter().collect::<Vec<_>>())?;
    if missing.is_empty() {
        return Ok(true);
    }
    missing.print();
    missing.install()
}

/// Whether nothing of `what` is missing.
pub fn is_complete(what: &'static str) -> anyhow::Result<bool> {
    Ok(Missing::of(&need(what).into_iter().collect::<Vec<_>>())?.is_empty())
}

fn names() -> String {
    NEEDS.iter().map(|row| row.what).collect::<Vec<_>>().join(", ")
}

/// The prerequisites that are not installed.
struct Missing {
    wanted: usize,
    packages: Vec<&'static str>,
    /// The missing rustup components, which a minimal profile lacks.
    components: Vec<&'static str>,
    crates: Vec<Tool>,
    lacks_old_glibc: bool,
}

/// The rustup components that the tests need, each with its cargo subcommand.
const COMPONENTS: &[(&str, &str)] = &[("rustfmt", "fmt"), ("clippy", "clippy")];

impl Missing {
    fn of(rows: &[&'static Need]) -> anyhow::Result<Self> {
        let (packages, crates) = wanted(rows);
        if !process::is_installed("dpkg-query") {
            bail!("setup knows Debian and Ubuntu; install by hand what provides: {}", packages.join(" "));
        }
        // The tests include rustfmt and clippy.
        let components = if crates.contains(&NEXTEST) { COMPONENTS } else { &[] };
        let lacks_old_glibc = rows.iter().any(|row| row.what == "test") && old_glibc::is_missing()?;
        let wanted = packages.len() + components.len() + crates.len();
        let packages = packages.into_iter().filter(|package| !is_package_installed(package)).collect();
        let components = components.iter().filter(|(_, word)| !has_subcommand(word));
        let components = components.map(|(component, _)| *component).collect();
        let crates = crates.into_iter().filter(|tool| !process::is_installed(tool.name)).collect();
        Ok(Self { wanted, packages, components, crates, lacks_old_glibc })
    }

    fn is_empty(&self) -> bool {
        self.packages.is_empty()
            && self.components.is_empty()
            && self.crates.is_empty()
            && !self.lacks_old_glibc
    }

    fn print(&self) {
        if self.is_empty() {
            println!("setup: all {} there", self.wanted);
        } else {
            let crates: Vec<_> = self
                .crates
                .iter()
                .map(|tool| tool.name)
                .chain(self.lacks_old_glibc.then_some(old_glibc::NAME))
                .collect();
            println!(
                "setup: missing: {}",
                [&self.packages[..], &self.components, &crates].concat().join(" ")
            );
        }
    }

    /// Installs everything that is missing. Returns false if any part failed.
    fn install(&self) -> anyhow::Result<bool> {
        // apt uses at most one processor, so build the tools at the same time. They need only the linker,
        // which built this program.
        std::thread::scope(|scope| {
            let tools = scope.spawn(|| self.install_tools());
            Ok(self.install_packages()? & tools.join().expect("installing tools does not panic")?)
        })
    }

    fn install_packages(&self) -> anyhow::Result<bool> {
        if self.packages.is_empty() {
            return Ok(true);
        }
        if !rustix::process::geteuid().is_root() {
            println!("setup: this needs root:\n  sudo apt-get update && sudo {}", apt_line(&self.packages));
            return Ok(false);
        }
        install_available(&self.packages)
    }

    fn install_tools(&self) -> anyhow::Result<bool> {
        let mut complete = true;
        if !self.components.is_empty() {
            let mut rustup = Command::new("rustup");
            rustup.args(["component", "add"]).args(&self.components).stdin(Stdio::null());
            println!("setup: {}", process::typed(&rustup));
            complete &= rustup.status().is_ok_and(|status| status.success());
        }
        if self.lacks_old_glibc {
            complete &= old_glibc::install()?;
        }
        for tool in &self.crates {
            complete &= tool.install()?;
        }
        Ok(complete)
    }
}

fn is_package_installed(package: &str) -> bool {
    let query =
        Command::new("dpkg-query").args(["-W", "-f", "${Status}", package]).stderr(Stdio::null()).output();
    query.is_ok_and(|output| output.stdout.starts_with(b"install ok installed"))
}

fn has_subcommand(word: &str) -> bool {
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let mut version = Command::new(cargo);
    version.args([word, "--version"]).stdout(Stdio::null()).stderr(Stdio::null());
    version.status().is_ok_and(|status| status.success())
}

fn apt_line(packages: &[&str]) -> String {
    format!("apt-get install -y --no-install-recommends {}", packages.join(" "))
}

/// Installs those of the packages that the distribution has. Returns false if any is unavailable or fails.
fn install_available(packages: &[&'static str]) -> anyhow::Result<bool> {
    let mut is_updated = false;
    let mut available = candidates(packages);
    if available.len() < packages.len() {
        // Container images often have no package lists.
        is_updated = update()?;
        available = candidates(packages);
    }
    let (there, absent): (Vec<&str>, Vec<&str>) =
        packages.iter().partition(|&&package| available.contains(package));
    if !absent.is_empty() {
        println!(
            "setup: this distribution has no package {}; what needs it will be skipped",
            absent.join(", ")
        );
    }
    if there.is_empty() {
        return Ok(absent.is_empty());
    }
    println!("setup: {}", apt_line(&there));
    let _policy = NoServices::begin()?;
    // Outdated package lists can name files that are no longer in the archive.
    let installed = install_now(&there)? || (!is_updated && update()? && install_now(&there)?);
    if !installed {
        println!("setup: `{}` failed", apt_line(&there));
    }
    Ok(installed && absent.is_empty())
}

fn update() -> anyhow::Result<bool> {
    process::succeeds(apt_get().args(["-q", "update"]))
}

fn install_now(packages: &[&str]) -> anyhow::Result<bool> {
    process::succeeds(apt_get().args(["-q", "install", "-y", "--no-install-recommends"]).args(packages))
}

fn apt_get() -> Command {
    let mut apt_get = Command::new("apt-get");
    apt_get.env("DEBIAN_FRONTEND", "noninteractive").env("NEEDRESTART_MODE", "l").stdin(Stdio::null());
    apt_get
}

/// Returns the packages that apt can install. Uses one query, because each takes a second to read the lists.
fn candidates(packages: &[&'static str]) -> BTreeSet<String> {
    let policy = Command::new("apt-cache").arg("policy").args(packages).env("LC_ALL", "C").output();
    let listing =
        policy.map(|output| String::from_utf8_lossy(&output.stdout).into_owned()).unwrap_or_default();
    let mut package = "";
    let mut available = BTreeSet::new();
    for line in listing.lines() {
        if let Some(candidate) = line.trim().strip_prefix("Candidate: ") {
            if candidate != "(none)" {
                available.insert(package.to_owned());
            }
        } else if !line.starts_with(' ') {
            package = line.trim_end_matches(':');
        }
    }
    available
}

/// Keeps package scripts from starting services until it is dropped. An existing policy-rc.d is left
/// unchanged.
struct NoServices {
    ours: bool,
}

impl NoServices {
    fn begin() -> anyhow::Result<Self> {
        if Path::new(POLICY).exists() {
            return Ok(Self { ours: false });
        }
        fs::write(POLICY, "#!/bin/sh\nexit 101\n").with_context(|| format!("writing {POLICY}"))?;
        let guard = Self { ours: true };
        fs::set_permissions(POLICY, fs::Permissions::from_mode(0o755))
            .context("making the policy executable")?;
        Ok(guard)
    }
}

impl Drop for NoServices {
    fn drop(&mut self) {
        if self.ours
            && let Err(error) = fs::remove_file(POLICY)
            && error.kind() != io::ErrorKind::NotFound
        {
            eprintln!("setup: {POLICY} is still there and keeps services from starting: {error}");
        }
    }
}
