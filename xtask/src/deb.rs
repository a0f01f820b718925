//! `cargo xtask package`: lays the installation's files out as Debian wants them, and has cargo-deb archive them.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, ensure};

use crate::process;
use crate::staging::{self, BINARY, Content};
use crate::workspace::Workspace;

/// The staging directory, below the target directory, that `assets` in crates/lockstep/Cargo.toml refers to.
const STAGE: &str = "release/run `cargo xtask package` instead";

/// The directories below lib/lockstep among which the Debian package divides the files that `lockstep links`
/// creates, such as `drbd` and `gluster`. Each has the substrings that identify its files' paths.
const PRODUCTS: &[(&str, &[&str])] = &[
    ("drbd", &["drbd"]),
    ("gfs2", &["gfs2"]),
    ("gluster", &["gluster", "glfs"]),
    ("dlm", &["dlm"]),
    ("cluster", &["corosync", "cman", "crm", "cib", "fence", "attrd", "stonith"]),
    ("lab", &["nova"]),
];

/// The source and destination of the files that only the Debian package has.
const COPIED: &[(&str, &str)] = &[
    ("CHANGELOG.md", "usr/share/doc/lockstep/changelog"),
    ("crates/lockstep/debian/agents/drbd", "usr/lib/lockstep/drbd/lib/ocf/resource.d/linbit/drbd"),
    (
        "crates/lockstep/debian/agents/Filesystem",
        "usr/lib/lockstep/gfs2/lib/ocf/resource.d/heartbeat/Filesystem",
    ),
    ("crates/lockstep/debian/agents/controld", "usr/lib/lockstep/dlm/lib/ocf/resource.d/pacemaker/controld"),
    ("crates/lockstep/debian/needrestart.conf", "etc/needrestart/conf.d/lockstep.conf"),
    ("crates/lockstep/debian/lintian-overrides", "usr/share/lintian/overrides/lockstep"),
    ("crates/platform/logging/lockstep.logrotate", "etc/logrotate.d/00-lockstep"),
];

/// The options of `cargo xtask package`.
#[derive(clap::Args)]
pub struct Options {
    /// The file or directory to write [default: target/debian/]
    #[arg(long, value_name = "PATH")]
    output: Option<PathBuf>,
    /// The Debian revision, after the version
    #[arg(long, default_value = "1")]
    revision: String,
    /// Compress quickly instead of well
    #[arg(long)]
    fast: bool,
}

/// Packages `binary`; cargo-deb prints the package's path.
pub fn run(workspace: &Workspace, binary: &Path, options: &Options) -> anyhow::Result<bool> {
    let (has_cargo_deb, _) = process::output(process::cargo(workspace.root()).args(["deb", "--version"]))?;
    ensure!(has_cargo_deb, "cargo-deb is missing: `cargo xtask setup package` installs it");
    let target = tempfile::tempdir()?;
    stage(workspace.root(), binary, &target.path().join(STAGE), changelog(workspace, &options.revision)?)?;
    let default = workspace.target_dir().join("debian/");
    let mut cargo = process::cargo(workspace.root());
    cargo.env("CARGO_TARGET_DIR", target.path());
    cargo.args(["deb", "--locked", "--package", "lockstep", "--no-build", "--no-strip", "--compress-system"]);
    cargo.args(["--deb-revision", &options.revision, "--output"]);
    cargo.arg(std::path::absolute(options.output.as_ref().unwrap_or(&default))?);
    if options.fast {
        cargo.args(["--fast", "--compress-type", "gzip"]);
    }
    process::succeeds(&mut cargo)
}

fn stage(repository: &Path, binary: &Path, root: &Path, changelog: String) -> anyhow::Result<()> {
    let usr = root.join("usr");
    let doc = usr.join("share/doc/lockstep");
    Content::text(changelog).write(&doc, Path::new("changelog.Debian"))?;
    let mut compressed = vec![doc.join("changelog"), doc.join("changelog.Debian")];
    for (path, content) in staging::files(repository, binary, Path::new("/usr"))? {
        let place = place(&path)?;
        let second: Option<PathBuf> =
            second_product(&path).map(|product| Path::new("lib/lockstep").join(product).join(&path));
        for place in second.into_iter().chain([place]) {
            content.write(&usr, &place)?;
            if path.starts_with("share/man") {
                compressed.push(usr.join(place));
            }
        }
    }
    for (source, target) in COPIED {
        Content::copy(&repository.join(source))?.write(root, Path::new(target))?;
    }
    process::run(Command::new("gzip").args(["--best", "--no-name"]).args(compressed))?;
    process::run(Command::new("strip").arg("--remove-section=.comment").arg(usr.join(BINARY)))
}

/// Returns the path below /usr at which the Debian package installs a file. A file without `lockstep` in its
/// path could collide with another package, so it goes below lib/lockstep, into the directory of the upstream
/// product that it replaces.
fn place(path: &Path) -> anyhow::Result<PathBuf> {
    let text = path.to_string_lossy();
    if text.contains("lockstep") {
        // Debian's zsh reads site-functions only in /usr/local.
        return Ok(text.replace("zsh/site-functions", "zsh/vendor-completions").into());
    }
    let (product, _) = PRODUCTS
        .iter()
        .find(|(_, parts)| parts.iter().any(|part| text.contains(part)))
        .with_context(|| format!("{text} belongs to no product: add it to PRODUCTS in {}", file!()))?;
    Ok(Path::new("lib/lockstep").join(product).join(path))
}

/// The product that has a file in addition to the one that [`place`] chooses.
fn second_product(path: &Path) -> Option<&'static str> {
    if path.to_string_lossy().contains("dlm_tool") {
        // The cluster daemon contains a lock manager.
        return Some("cluster");
    }
    is_called_by_pcs(path).then_some("pcs")
}

/// Whether a file replaces a tool of Pacemaker or Corosync, which pcs runs from /usr/sbin.
fn is_called_by_pcs(path: &Path) -> bool {
    let prefixes: [&str; 6] =
        ["sbin/corosync-", "sbin/crm_", "sbin/crmadmin", "sbin/cibadmin", "sbin/attrd_", "sbin/stonith_"];
    prefixes.iter().any(|prefix| path.to_string_lossy().starts_with(prefix))
}

/// Generates the Debian changelog: a single entry that refers to CHANGELOG.md.
fn changelog(workspace: &Workspace, revision: &str) -> anyhow::Result<String> {
    let package = workspace.member("lockstep").context("the workspace has no crate `lockstep`")?;
    let maintainer = package.metadata["deb"]["maintainer"].as_str().context("lockstep has no maintainer")?;
    let mut date = Command::new("date");
    date.args(["--rfc-email", "--reference"]).arg(workspace.root().join("CHANGELOG.md"));
    let (version, (_, date)) = (&package.version, process::output(&mut date)?);
    Ok(format!(
        "lockstep ({version}-{revision}) unstable; urgency=medium\n\n  * See changelog.gz.\n\n -- {maintainer}  {date}"
    ))
}
