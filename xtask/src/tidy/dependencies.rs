//! What formats and engines may not depend on. Licences, sources and bans are in `deny.toml`.

use cargo_metadata::{DependencyKind, Metadata};

use super::floors;

/// Crates that give access to the operating system, which formats and engines have none of.
const OPERATING_SYSTEM: &[&str] =
    &["getrandom", "io-uring", "libc", "mio", "nix", "rustix", "signal-hook", "socket2", "tempfile", "tokio"];

/// Checks every member of the workspace.
pub fn check(metadata: &Metadata, breaches: &mut Vec<String>) {
    for package in metadata.workspace_packages() {
        if !floors::is_pure(&package.name) {
            continue;
        }
        for dependency in package.dependencies.iter().filter(|d| d.kind == DependencyKind::Normal) {
            if OPERATING_SYSTEM.contains(&dependency.name.as_str()) {
                breaches.push(format!(
                    "{} -> {}: formats and engines have no access to the operating system",
                    package.name, dependency.name
                ));
            }
        }
    }
}
