//! Checks each crate's manifest, and that crates without unsafe code forbid it.

use std::path::Path;

use anyhow::Context;
use cargo_metadata::Package;
use regex::Regex;
use walkdir::WalkDir;

use crate::workspace::UNIFIED_FEATURES;

/// Checks that the Cargo.toml of each workspace member has a description and inherits the workspace's
/// licence, `publish` setting and lints. Adds a message to `violations` for each problem.
pub fn check(members: &[Package], violations: &mut Vec<String>) -> anyhow::Result<()> {
    for package in members {
        let name = &package.name;
        if package.description.as_deref().unwrap_or_default().trim().is_empty() {
            violations.push(format!("crate `{name}` has no description"));
        }
        if package.license.as_deref() != Some("Apache-2.0 OR MIT") {
            violations.push(format!("crate `{name}` does not inherit the workspace's licence"));
        }
        if package.publish.as_deref() != Some(&[]) {
            violations.push(format!("crate `{name}` does not inherit the workspace's `publish`"));
        }
        check_unsafe(package, violations)?;
        let manifest = std::fs::read_to_string(&package.manifest_path)
            .with_context(|| format!("reading {}", package.manifest_path))?;
        // That crate has no code to lint, and must allow its unused dependencies.
        if *name != UNIFIED_FEATURES && !inherits_lints(&manifest) {
            violations.push(format!(
                "crate `{name}` does not inherit the workspace's lints (`[lints] workspace = true`)"
            ));
        }
    }
    Ok(())
}

fn check_unsafe(package: &Package, violations: &mut Vec<String>) -> anyhow::Result<()> {
    let read =
        |path: &Path| std::fs::read_to_string(path).with_context(|| format!("reading {}", path.display()));
    let unsafe_code = Regex::new(r"\bunsafe(\(| \{| fn| impl| extern| trait)")?;
    let mut has_unsafe = false;
    for file in WalkDir::new(package.manifest_path.with_file_name("src")).into_iter().flatten() {
        if file.path().extension().is_some_and(|extension| extension == "rs") {
            has_unsafe |= unsafe_code.is_match(&read(file.path())?);
        }
    }
    for root in package.targets.iter().filter(|target| !has_unsafe && (target.is_lib() || target.is_bin())) {
        if !read(root.src_path.as_std_path())?.contains("#![forbid(unsafe_code)]") {
            violations.push(format!(
                "{}: the crate has no unsafe code; add #![forbid(unsafe_code)]",
                root.src_path
            ));
        }
    }
    Ok(())
}

fn inherits_lints(manifest: &str) -> bool {
    let mut lines = manifest.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'));
    lines.any(|line| line == "[lints]")
        && lines.next().is_some_and(|line| line.replace(' ', "") == "workspace=true")
}
