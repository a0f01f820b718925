//! `cargo xtask install`: installs all files below one prefix, with symlinks under the upstream tools' names.

use std::path::Path;

use crate::staging;
use crate::workspace::Workspace;

/// Installs `binary` and what belongs to it below `prefix`, and prints each path.
pub fn run(workspace: &Workspace, binary: &Path, prefix: &Path) -> anyhow::Result<bool> {
    let prefix = std::path::absolute(prefix)?;
    for (path, content) in staging::files(workspace.root(), binary, &prefix)? {
        content.write(&prefix, &path)?;
        println!("{}", prefix.join(path).display());
    }
    Ok(true)
}
