//! Adds what Red Hat's distributions want to the packages' files, and has rpmbuild archive them.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, ensure};

use super::{Options, glibc, layout};
use crate::staging::Content;
use crate::workspace::Workspace;
use crate::{arm64, process};

/// The source and destination of the files that only the RPM has.
const COPIED: &[(&str, &str)] = &[
    ("CHANGELOG.md", "usr/share/doc/lockstep/CHANGELOG.md"),
    ("LICENSE-APACHE", "usr/share/licenses/lockstep/LICENSE-APACHE"),
    ("LICENSE-MIT", "usr/share/licenses/lockstep/LICENSE-MIT"),
    ("crates/lockstep/rpm/refresh", "usr/libexec/lockstep/refresh"),
];

/// The files among which the RPM divides log rotation, each with its logs' directory. RHEL 9's logrotate lacks
/// `ignoreduplicates`, so the second is in use only while GlusterFS's own is not installed.
const ROTATIONS: [(&str, &str); 2] = [
    ("etc/logrotate.d/00-lockstep", "/var/log/lockstep/"),
    ("etc/lockstep/gluster.logrotate", "/var/log/glusterfs/"),
];

pub fn build(workspace: &Workspace, binary: &Path, options: &Options) -> anyhow::Result<()> {
    ensure!(
        process::is_installed("rpmbuild"),
        "rpmbuild is missing: `cargo xtask setup package` or `dnf install rpm-build` installs it"
    );
    glibc::check(binary, &options.glibc)?;
    let package = workspace.member("lockstep").context("the workspace has no crate `lockstep`")?;
    let top = tempfile::tempdir()?;
    let stage = top.path().join("SOURCES");
    layout::stage(workspace.root(), binary, &stage, COPIED)?;
    let rotation = fs::read_to_string(workspace.root().join(layout::LOGROTATE))?;
    for (path, directory) in ROTATIONS {
        Content::text(rotation_of(directory, &rotation)?).write(&stage, Path::new(path))?;
    }
    let mut rpmbuild = Command::new("rpmbuild");
    rpmbuild
        .args(["-bb", "--quiet", "--nodeps"])
        .arg(workspace.root().join("crates/lockstep/rpm/lockstep.spec"));
    rpmbuild.args(arm64::is_foreign(binary)?.then_some("--target=aarch64"));
    for definition in [
        format!("_topdir {}", top.path().display()),
        format!("_sourcedir {}", stage.display()),
        format!("_rpmdir {}/RPMS", top.path().display()),
        "_rpmfilename %%{NAME}-%%{VERSION}-%%{RELEASE}.%%{ARCH}.rpm".to_owned(),
        format!("_binary_payload {}", if options.fast { "w1.zstdio" } else { "w19.zstdio" }),
        format!("lockstep_version {}", package.version.to_string().replace('-', "~")),
        format!("lockstep_release {}", options.revision),
    ] {
        rpmbuild.args(["--define", &definition]);
    }
    process::run(&mut rpmbuild)?;
    let built = fs::read_dir(top.path().join("RPMS"))?.next().context("rpmbuild wrote no RPM")??;
    let mut output = options.destination(&workspace.target_dir().join("rpm/"))?;
    if output.is_dir() {
        output.push(built.file_name());
    }
    fs::copy(built.path(), &output).with_context(|| format!("writing {}", output.display()))?;
    println!("{}", output.display());
    Ok(())
}

/// Restricts logrotate's `definition` to the logs in `directory`.
fn rotation_of(directory: &str, definition: &str) -> anyhow::Result<String> {
    let (head, body) = definition.split_once('{').context(layout::LOGROTATE)?;
    let logs: Vec<&str> = head.split_whitespace().filter(|word| word.starts_with(directory)).collect();
    Ok(format!("{} {{{}", logs.join(" "), body.replace("\tignoreduplicates\n", "")))
}
