//! Adds what Debian wants to the packages' files, and has cargo-deb archive them.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, ensure};

use super::{Options, layout};
use crate::staging::Content;
use crate::workspace::Workspace;
use crate::{arm64, process};

/// The staging directory, below the target directory, that `assets` in crates/lockstep/Cargo.toml refers to.
const STAGE: &str = "release/run `cargo xtask package` instead";

/// The source and destination of the files that only the Debian package has.
const COPIED: &[(&str, &str)] = &[
    ("CHANGELOG.md", "usr/share/doc/lockstep/changelog"),
    ("crates/lockstep/policies/apparmor", "etc/apparmor.d/lockstep"),
    ("crates/lockstep/debian/needrestart.conf", "etc/needrestart/conf.d/lockstep.conf"),
    ("crates/lockstep/debian/dpkg.cfg", "etc/dpkg/dpkg.cfg.d/lockstep"),
    ("crates/lockstep/debian/dpkg-hook", "usr/libexec/lockstep/dpkg-hook"),
    ("crates/lockstep/debian/lintian-overrides", "usr/share/lintian/overrides/lockstep"),
    (layout::LOGROTATE, "etc/logrotate.d/00-lockstep"),
];

/// Packages `binary`; cargo-deb prints the package's path.
pub fn build(workspace: &Workspace, binary: &Path, options: &Options) -> anyhow::Result<()> {
    let (has_cargo_deb, _) = process::output(process::cargo(workspace.root()).args(["deb", "--version"]))?;
    ensure!(
        has_cargo_deb,
        "cargo-deb is missing: `cargo xtask setup package` installs it, and `--format rpm` does not need it"
    );
    let target = tempfile::tempdir()?;
    let triple = arm64::is_foreign(binary)?.then_some(arm64::TARGET);
    let root = target.path().join(triple.unwrap_or_default()).join(STAGE);
    stage(workspace.root(), binary, &root, changelog(workspace, &options.revision)?)?;
    let mut cargo = process::cargo(workspace.root());
    cargo.env("CARGO_TARGET_DIR", target.path());
    cargo.args(["deb", "--locked", "--package", "lockstep", "--no-build", "--no-strip", "--compress-system"]);
    cargo.args(triple.map(|triple| format!("--target={triple}")));
    cargo.args(["--deb-revision", &options.revision, "--output"]);
    cargo.arg(options.destination(&workspace.target_dir().join("debian/"))?);
    if options.fast {
        cargo.args(["--fast", "--compress-type", "gzip"]);
    }
    process::run(&mut cargo)
}

fn stage(repository: &Path, binary: &Path, root: &Path, changelog: String) -> anyhow::Result<()> {
    layout::stage(repository, binary, root, COPIED)?;
    // Debian's zsh reads site-functions only in /usr/local.
    fs::rename(root.join("usr/share/zsh/site-functions"), root.join("usr/share/zsh/vendor-completions"))?;
    let doc = root.join("usr/share/doc/lockstep");
    Content::text(changelog).write(&doc, Path::new("changelog.Debian"))?;
    layout::compress(&[doc.join("changelog"), doc.join("changelog.Debian")])
}

/// Generates the Debian changelog: a single entry that refers to CHANGELOG.md.
fn changelog(workspace: &Workspace, revision: &str) -> anyhow::Result<String> {
    let package = workspace.member("lockstep").context("the workspace has no crate `lockstep`")?;
    let maintainer = package.metadata["deb"]["maintainer"].as_str().context("lockstep has no maintainer")?;
    let mut date = Command::new("date");
    date.args(["--rfc-email", "--reference"]).arg(workspace.root().join("CHANGELOG.md"));
    let version = &package.version;
    let (_, date) = process::output(&mut date)?;
    Ok(format!(
        "lockstep ({version}-{revision}) unstable; urgency=medium\n\n  * See changelog.gz.\n\n -- {maintainer}  {date}"
    ))
}
