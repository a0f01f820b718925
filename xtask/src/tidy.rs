//! `cargo xtask tidy`: checks the dependency layers and the project's source conventions.

mod dependencies;
mod features;
mod layers;
mod manifests;
mod modules;
mod sources;
mod text;

use crate::process;
use crate::workspace::Workspace;

/// Implements `cargo xtask tidy`: prints every violation of the project's dependency rules and source
/// conventions, and returns whether there was none.
pub fn run(workspace: &Workspace) -> anyhow::Result<bool> {
    let files = tracked(workspace)?;
    let mut violations = Vec::new();
    layers::check(workspace.members(), &mut violations);
    dependencies::check(workspace.members(), &mut violations);
    features::check(workspace, &mut violations);
    manifests::check(workspace.members(), &mut violations)?;
    for file in &files {
        // Binary files, and deleted files that git still lists, have no lines to check.
        let Ok(content) = std::fs::read_to_string(workspace.root().join(file)) else { continue };
        text::check(workspace.root(), file, &content, &mut violations);
        if file.ends_with(".rs") {
            sources::check(file, &content, &mut violations);
            let read =
                |other: &str| std::fs::read_to_string(workspace.root().join(other)).unwrap_or_default();
            modules::check(file, &content, read, &mut violations);
        }
    }
    for violation in &violations {
        println!("tidy: {violation}");
    }
    println!("tidy: {} files, {} violations", files.len(), violations.len());
    Ok(violations.is_empty())
}

/// The files that git tracks, or would track after `git add .`.
fn tracked(workspace: &Workspace) -> anyhow::Result<Vec<String>> {
    let mut git = std::process::Command::new("git");
    git.arg("-C").arg(workspace.root()).args(["ls-files", "--cached", "--others", "--exclude-standard"]);
    let (success, text) = process::output(&mut git)?;
    anyhow::ensure!(success, "`git ls-files` failed in {}", workspace.root().display());
    Ok(text.lines().map(str::to_owned).collect())
}
