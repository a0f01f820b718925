//! Restarting a brick while its replicas serve the clients.

use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use gluster_api::{
    BrickSpec, Implementation, ProcessRole, ProcessStatus, Request, Response, Volume, VolumeState,
};
use gluster_conf::options;

use crate::glusterd;
use crate::system::retry;

/// How long to wait for clients after a restart. A client that has not reconnected by then is assumed to have
/// unmounted.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(10);

fn processes(volume: &Volume) -> anyhow::Result<Vec<ProcessStatus>> {
    match glusterd::call(&Request::Status { volume: volume.name.clone(), in_depth: true })? {
        Response::Status(processes) => Ok(processes),
        _ => bail!("glusterd does not report the state of {}", volume.name),
    }
}

/// Finds the bricks that the local process `pid` serves. Returns for each its volume, its index in the volume, and
/// its number of clients.
fn find(pid: u32) -> anyhow::Result<Vec<(Volume, usize, usize)>> {
    let volumes = glusterd::volumes()?;
    // Another server may use the same process id; `--server-id` tells them apart.
    let arguments = std::fs::read_to_string(format!("/proc/{pid}/cmdline"))?;
    let is_it =
        |other: &ProcessStatus| other.pid == Some(pid) && arguments.contains(&other.server.to_string());
    let mut found = Vec::new();
    for volume in volumes.into_iter().filter(|volume| volume.state == VolumeState::Started) {
        for process in processes(&volume)?.into_iter().filter(is_it) {
            let index =
                volume.bricks.iter().position(|brick| process.role == ProcessRole::Brick(brick.into()));
            found.extend(index.map(|index| (volume.clone(), index, process.clients.len())));
        }
    }
    ensure!(!found.is_empty(), "glusterd does not manage it");
    Ok(found)
}

/// Whether clients can still write while the brick with this index is down (`afr_has_quorum`). `set` holds
/// the volume's options.
fn is_dispensable(set: &[(String, String)], replicas: u32, index: usize) -> bool {
    let needed = match options::value(set, "cluster.quorum-type") {
        Some("fixed") => {
            options::value(set, "cluster.quorum-count").and_then(|n| n.parse().ok()).unwrap_or(1)
        }
        // The first brick of a pair breaks the tie.
        Some("auto") if replicas == 2 && index.is_multiple_of(2) => 2,
        _ => 1,
    };
    replicas > needed
}

/// Restarts the bricks that process `pid` serves, one at a time. One that fails does not keep back the others.
pub fn restart(pid: u32) -> anyhow::Result<()> {
    let outcomes: Vec<anyhow::Result<()>> =
        find(pid)?.iter().map(|(volume, index, clients)| restart_brick(volume, *index, *clients)).collect();
    outcomes.into_iter().collect()
}

/// Returns when the brick's clients have reconnected and it is healed, so that a replica may be restarted next.
fn restart_brick(volume: &Volume, index: usize, clients: usize) -> anyhow::Result<()> {
    let brick = BrickSpec::from(&volume.bricks[index]);
    let can_write = match volume.disperse_quorum() {
        Some(needed) => needed < volume.geometry.set_size(),
        None => is_dispensable(&volume.options, volume.geometry.replicas(), index),
    };
    ensure!(can_write, "clients cannot write without {brick}");
    // glusterd refuses while a replica is down or waits to be healed from this brick.
    retry(|| {
        glusterd::call(&Request::SwitchBrick {
            brick: brick.clone(),
            implementation: Implementation::Lockstep,
            force: false,
        })
    })?;
    let role = ProcessRole::Brick(brick);
    let restarted = Instant::now();
    retry(|| {
        let processes = processes(volume)?;
        let is_back =
            processes.iter().any(|process| process.role == role && process.clients.len() >= clients);
        ensure!(is_back || restarted.elapsed() > RECONNECT_TIMEOUT, "clients have not reconnected");
        let pending: usize = processes.iter().filter_map(|process| process.pending_heals).sum();
        ensure!(pending == 0, "`gluster volume heal {} info` has {pending} entries", volume.name);
        Ok(())
    })
    .context("it has restarted but is not in sync yet")
}

#[cfg(test)]
mod tests {
    use super::is_dispensable;

    #[test]
    fn a_brick_that_quorum_needs_is_not_restarted() {
        let quorum = |kind: &str| {
            [("cluster.quorum-type".to_owned(), kind.to_owned()), ("cluster.quorum-count".into(), "2".into())]
        };
        assert!(!is_dispensable(&[], 1, 0));
        assert!(is_dispensable(&[], 2, 0));
        assert!(!is_dispensable(&quorum("auto"), 2, 2));
        assert!(is_dispensable(&quorum("auto"), 2, 3));
        assert!(!is_dispensable(&quorum("fixed"), 2, 1));
        assert!(is_dispensable(&quorum("fixed"), 3, 0));
    }
}
