//! The Debian packages of the NFS and SMB servers. Only the test servers install them, because they enable services.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use anyhow::ensure;
use fixtures::subprocess;

use crate::qemu;

/// Fills one directory for each role with its packages, and with what they need that this machine lacks.
const SCRIPT: &str = r#"set -eu
download() {
    directory=$1; shift
    rm -rf "$directory"; mkdir "$directory"
    plan=$(apt-get install --simulate --reinstall --no-install-recommends "$@")
    (cd "$directory" && apt-get -q -o APT::Sandbox::User=root download $(echo "$plan" | awk '$1 == "Inst" { print $2 }'))
}
download nfsd nfs-kernel-server
download ganesha nfs-ganesha nfs-ganesha-vfs
download samba samba samba-vfs-modules ctdb ethtool smbclient samba-testsuite
"#;
const TIME_MAX: Duration = Duration::from_secs(600);

pub fn directory() -> anyhow::Result<PathBuf> {
    Ok(qemu::build_directory()?.join("exports"))
}

/// Downloads the packages unless they are there.
pub fn download() -> anyhow::Result<()> {
    let directory = directory()?;
    fs::create_dir_all(&directory)?;
    let lock = File::open(&directory)?;
    lock.lock()?;
    let stamp = directory.join("downloaded-by");
    if fs::read_to_string(&stamp).is_ok_and(|script| script == SCRIPT) {
        return Ok(());
    }
    let finished =
        subprocess::finish(Command::new("sh").args(["-c", SCRIPT]).current_dir(&directory), TIME_MAX)?;
    ensure!(
        finished.status == Some(0),
        "cannot download the servers; run `apt-get update`:\n{}",
        finished.stderr
    );
    Ok(fs::write(stamp, SCRIPT)?)
}
