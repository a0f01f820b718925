//! The commands that the lab installs in a server on each boot: Lockstep's tools and the stand-in scripts.

use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::Path;
use std::process::Command;

use super::{PROGRAM, image, mkdir};
use crate::error::{Context, Result};
use crate::state::{Init, Server};
use crate::{catalog, era, systemd};

/// The shutdown commands that are replaced with scripts in a test lab server that runs the lab's minimal init
/// instead of systemd.
const POWER_COMMANDS: &[&str] = &["reboot", "poweroff", "halt", "shutdown"];

/// Installs symlinks so that Lockstep's commands take precedence over the host's. `lockstep --names` lists
/// each name with its directory. mount(8) searches only /sbin and cluster managers only /usr/lib/ocf, so
/// helpers and agents are linked there too.
pub fn install(server: &Server) -> Result<()> {
    if server.image == catalog::ORIGINALS {
        return install_power_commands(server);
    }
    // Install the stand-in scripts first, so that Lockstep's real commands replace them.
    if let Some(image) = image(server) {
        era::install_scripts(image, |path, text| write_script(&Path::new("/").join(path), text))?;
    }
    let listing =
        Command::new(PROGRAM).arg("--names").output().context(|| format!("run {PROGRAM} --names"))?;
    for line in String::from_utf8_lossy(&listing.stdout).lines() {
        let Some((name, directory)) = line.split_once(' ') else { continue };
        if name == "nova" {
            // Labs are managed from the host only.
            continue;
        }
        let directory = Path::new("/usr/local").join(directory);
        mkdir(&directory)?;
        link(&directory.join(name))?;
        // mount(8) and DRBD's scripts use absolute paths.
        if name.starts_with("mount.") || ["drbdadm", "drbdsetup", "drbdmeta"].contains(&name) {
            link(&Path::new("/sbin").join(name))?;
        }
        if let Ok(agents) = directory.strip_prefix("/usr/local/lib/ocf") {
            let ocf_directory = Path::new("/usr/lib/ocf").join(agents);
            mkdir(&ocf_directory)?;
            link(&ocf_directory.join(name))?;
        }
    }
    if Path::new("/usr/sbin/pcs").exists() {
        write_script(Path::new("/usr/local/sbin/pcs"), include_str!("pcs"))?;
    }
    if server.init == Init::Systemd {
        systemd::files::install_units()?;
    }
    install_power_commands(server)
}

/// Installs `reboot` and the other shutdown commands for the minimal init. systemd brings its own.
fn install_power_commands(server: &Server) -> Result<()> {
    if server.init == Init::Systemd {
        return Ok(());
    }
    POWER_COMMANDS.iter().try_for_each(|word| {
        let path = Path::new("/usr/local/sbin").join(word);
        write_script(&path, &format!("#!/bin/sh\nexec {PROGRAM} lab server-power {word} \"$@\"\n"))
    })
}

/// Writes `text` to `path` as an executable script, creating its directory and replacing any symlink at
/// `path`.
fn write_script(path: &Path, text: &str) -> Result<()> {
    mkdir(path.parent().unwrap_or(Path::new("/")))?;
    // Never write through a symlink: it may point to the host's `lockstep` executable.
    if fs::symlink_metadata(path).is_ok_and(|existing| existing.is_symlink()) {
        fs::remove_file(path).context(|| format!("replace {}", path.display()))?;
    }
    fs::write(path, text)
        .and_then(|()| fs::set_permissions(path, fs::Permissions::from_mode(0o755)))
        .context(|| format!("write {}", path.display()))
}

fn link(path: &Path) -> Result<()> {
    if fs::read_link(path).is_ok_and(|target| target == Path::new(PROGRAM)) {
        return Ok(());
    }
    if fs::symlink_metadata(path).is_ok() {
        fs::remove_file(path).context(|| format!("replace {}", path.display()))?;
    }
    symlink(PROGRAM, path).context(|| format!("link {}", path.display()))
}
