//! Keeps operating system crates out of formats and engines. Licences, sources and bans are in `deny.toml`.

use cargo_metadata::{DependencyKind, Package};

use super::layers;

/// Crates that give access to the operating system.
const OPERATING_SYSTEM: &[&str] =
    &["getrandom", "io-uring", "libc", "mio", "nix", "rustix", "signal-hook", "socket2", "tempfile", "tokio"];

pub fn check(members: &[Package], violations: &mut Vec<String>) {
    for package in members {
        if !layers::is_pure(&package.name) {
            continue;
        }
        for dependency in package.dependencies.iter().filter(|d| d.kind == DependencyKind::Normal) {
            if OPERATING_SYSTEM.contains(&dependency.name.as_str()) {
                violations.push(format!(
                    "{} -> {}: formats and engines have no access to the operating system",
                    package.name, dependency.name
                ));
            }
        }
    }
}
