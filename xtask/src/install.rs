//! `cargo xtask install`: installs all files below one prefix, with symlinks under the upstream tools' names.

use std::path::Path;

use crate::staging;
use crate::workspace::Workspace;

/// Installs the `lockstep` executable `binary` below `prefix`, with its supporting files and the symlinks
/// named after the upstream tools. Prints each installed path.
pub fn run(workspace: &Workspace, binary: &Path, prefix: &Path) -> anyhow::Result<bool> {
    let prefix = std::path::absolute(prefix)?;
    for (path, content) in staging::files(workspace.root(), binary, &prefix)? {
        content.write(&prefix, &path)?;
        println!("{}", prefix.join(path).display());
    }
    Ok(true)
}
