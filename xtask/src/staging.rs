//! The list of files in an installation, which `install` and `package` share.

use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};

use anyhow::{Context, bail, ensure};
use walkdir::WalkDir;

use crate::{arm64, process};

/// The path of the binary, relative to the prefix.
pub const BINARY: &str = "bin/lockstep";

/// The repository's files and directories to install, with their paths relative to the prefix.
const COPIED: &[(&str, &str)] = &[
    ("crates/operations/lab/udev/50-lockstep-lab.rules", "lib/udev/rules.d/50-lockstep-lab.rules"),
    ("crates/lockstep/units/55-lockstep-drbd.rules", "lib/udev/rules.d/55-lockstep-drbd.rules"),
    ("crates/lockstep/units/65-lockstep-drbd.rules", "lib/udev/rules.d/65-lockstep-drbd.rules"),
    ("crates/lockstep/units/lockstep.sysusers", "lib/sysusers.d/lockstep.conf"),
    ("crates/lockstep/firewalld", "lib/firewalld/services"),
    ("docs/install.md", "share/doc/lockstep/install.md"),
    ("docs/upgrade.md", "share/doc/lockstep/upgrade.md"),
    ("examples", "share/doc/lockstep/examples"),
    ("monitoring", "share/lockstep/monitoring"),
];

/// What is installed at one path of a Lockstep installation: a regular file, or a symbolic link to the
/// `lockstep` binary.
pub enum Content {
    /// Install a regular file with the given contents.
    File {
        bytes: Vec<u8>,
        /// Whether the file is installed with mode 0755 instead of 0644.
        is_executable: bool,
    },
    /// A symbolic link to the `lockstep` binary.
    Link,
}

impl Content {
    pub fn text(text: String) -> Self {
        Self::File { bytes: text.into_bytes(), is_executable: false }
    }

    /// Reads a file's contents and its executable bit.
    pub fn copy(path: &Path) -> anyhow::Result<Self> {
        let bytes = fs::read(path).with_context(|| format!("reading {}", path.display()))?;
        Ok(Self::File { bytes, is_executable: path.metadata()?.permissions().mode() & 0o100 != 0 })
    }

    /// Installs this file or symbolic link at the path `relative` below `prefix`. It is written under a
    /// temporary name and renamed into place, so a running daemon keeps its old executable.
    pub fn write(&self, prefix: &Path, relative: &Path) -> anyhow::Result<()> {
        let path = prefix.join(relative);
        let staged = path.with_added_extension("new");
        let write = || {
            path.parent().map_or(Ok(()), fs::create_dir_all)?;
            if staged.is_symlink() {
                fs::remove_file(&staged)?;
            }
            match self {
                Self::File { bytes, is_executable } => {
                    fs::write(&staged, bytes)?;
                    let mode = if *is_executable { 0o755 } else { 0o644 };
                    fs::set_permissions(&staged, fs::Permissions::from_mode(mode))?;
                }
                Self::Link if path.exists() && !path.is_symlink() => bail!("it exists and is not a link"),
                Self::Link => symlink("../".repeat(relative.components().count() - 1) + BINARY, &staged)?,
            }
            Ok(fs::rename(&staged, &path)?)
        };
        write().with_context(|| format!("writing {}", path.display()))
    }
}

/// Returns all files of an installation of `binary` below `prefix`, with relative paths.
pub fn files(repository: &Path, binary: &Path, prefix: &Path) -> anyhow::Result<Vec<(PathBuf, Content)>> {
    let mut files = vec![(PathBuf::from(BINARY), Content::copy(binary)?)];
    let binary = binary.canonicalize()?;
    let print = |words: &[&str]| {
        let (success, text) = process::output(arm64::command(&binary)?.args(words))?;
        ensure!(success, "`{} {}` failed", binary.display(), words.join(" "));
        Ok(text)
    };
    for line in print(&["--names"])?.lines() {
        let (name, directory) =
            line.split_once(' ').with_context(|| format!("`--names` printed `{line}`"))?;
        files.push((Path::new(directory).join(name), Content::Link));
    }
    for page in print(&["--manual"])?.lines() {
        let section = page.rsplit_once('.').map_or("1", |(_, section)| section);
        files.push((
            format!("share/man/man{section}/{page}").into(),
            Content::text(print(&["--manual", page])?),
        ));
    }
    for file in print(&["--completions"])?.lines() {
        files.push((Path::new("share").join(file), Content::text(print(&["--completions", file])?)));
    }
    for unit in print(&["--units"])?.lines() {
        // The binary writes its current path into units, so replace that with the installed path.
        let text = print(&["--units", unit])?;
        let text = text.replace(&*binary.to_string_lossy(), &prefix.join(BINARY).to_string_lossy());
        files.push((Path::new("lib/systemd/system").join(unit), Content::text(text)));
    }
    for (source, target) in COPIED {
        let source = repository.join(source);
        for entry in WalkDir::new(&source).sort_by_file_name() {
            let path = entry?.into_path();
            if path.is_file() {
                let target = Path::new(target).iter().chain(path.strip_prefix(&source)?).collect();
                files.push((target, Content::copy(&path)?));
            }
        }
    }
    Ok(files)
}
