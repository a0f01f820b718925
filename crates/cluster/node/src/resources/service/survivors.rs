//! Keeps the [`OutdatedInstances`] between two daemons. The file is in the run directory, so a reboot ends it with them.

use std::io;
use std::path::PathBuf;

use cluster_controller::OutdatedInstances;

use crate::host::Host;

const FILE_BYTES_MAX: u64 = 64 << 20;

fn path() -> PathBuf {
    control::run_directory().join("cluster-left-running.json")
}

/// The parameters may be secret, as the CIB's are.
fn write(host: &dyn Host, outdated: &OutdatedInstances) -> io::Result<()> {
    host.replace_cib(&path(), &serde_json::to_vec(outdated)?)
}

/// Must follow the last operation of a daemon that leaves.
pub fn store(host: &dyn Host, outdated: &OutdatedInstances) {
    if !outdated.is_empty()
        && let Err(error) = write(host, outdated)
    {
        let file = path();
        tracing::error!(%error, ?file, "cannot record what runs with a former definition; stop that by hand");
    }
}

/// Empties the file, because only the first successor may believe it.
pub fn take(host: &dyn Host) -> io::Result<OutdatedInstances> {
    if !host.exists(&path()) {
        return Ok(OutdatedInstances::default());
    }
    let outdated = serde_json::from_slice(&host.read(&path(), FILE_BYTES_MAX)?)?;
    write(host, &OutdatedInstances::default())?;
    Ok(outdated)
}
