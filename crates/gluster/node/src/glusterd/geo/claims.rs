//! Binds a secondary to one primary: `create` claims it, `delete` releases it, and `status` at its own site describes it.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, anyhow};
use gluster_api::Volume;
use gluster_api::geo::{CopyStatus, Session};
use gluster_client::Errno;
use gluster_engine::pool::Pool;
use gluster_geo::{BrickStamp, Claim, Primary, Stamp, Stamps};
use uuid::Uuid;

use super::link::Link;
use super::participant::{GeoReply, GeoRequest};
use crate::glusterd::peers::{PeerReply, PeerRequest};
use crate::glusterd::servers::Servers;

fn os_error(errno: Errno) -> std::io::Error {
    std::io::Error::from_raw_os_error(errno.0)
}

/// How a volume names itself in the stamp of its secondary.
pub fn primary(volume: &Volume) -> Primary {
    let host = volume.bricks.first().map_or("", |brick| &brick.host);
    Primary::new(volume.id, &format!("{host}::{}", volume.name))
}

/// The stamp with which the session would claim its secondary.
///
/// # Errors
/// If the secondary belongs to another primary, or a volume fails.
pub fn check(link: &Link, volume: &Volume, session: &Session) -> anyhow::Result<Stamp> {
    let volumes = link.volumes();
    let examine = async { Ok((volumes.stamps().await?, volumes.survey().await?)) };
    let ([of_primary, of_secondary], survey) =
        link.sites.run(examine).map_err(os_error).context("cannot examine the volumes")?;
    let claim = Claim {
        primary: primary(volume),
        secondary_id: session.secondary_id,
        of_primary,
        of_secondary,
        is_secondary_empty: survey.is_secondary_empty,
        is_secondary_read_only: session.was_read_only,
    };
    claim.stamp(session.id).map_err(|objection| anyhow!("Cannot use {}: {objection}", session.secondary))
}

/// Must follow the change that makes the secondary read-only, so that no write falls between the check and the stamp. It
/// must precede the session, which would take an older stamp for the truth.
pub fn claim(link: &Link, volume: &Volume, session: &Session) -> anyhow::Result<()> {
    let stamp = check(link, volume, session)?;
    let stored = link.sites.run(stamp.write_durably(link.volumes().secondary));
    stored.map_err(os_error).with_context(|| format!("cannot record the session on {}", session.secondary))
}

/// Follows the deletion of a session. Returns what the administrator has to know if the secondary cannot be told.
pub fn release(link: anyhow::Result<Link>, volume: &Volume, session: &Session) -> Option<String> {
    let released = link.and_then(|link| {
        Ok(link.sites.run(gluster_geo::release(link.volumes().secondary, volume.id)).map_err(os_error)?)
    });
    let why = released.err()?;
    Some(format!(
        "{} has not been told ({why:#}). It still counts as the copy of {}, and accepts another primary only after a failover",
        session.secondary, volume.name
    ))
}

/// Describes the named volume if it has been a secondary, or else all that have been the secondaries of other pools.
pub fn copies(servers: &Servers, pool: &Pool, name: Option<&str>) -> Vec<CopyStatus> {
    let is_of_this_pool = |copy: &CopyStatus| {
        let host = copy.primary.rsplit_once("::").map(|(host, _)| host);
        pool.volumes.iter().flat_map(|volume| &volume.bricks).any(|brick| Some(brick.host.as_str()) == host)
    };
    let volumes = pool.volumes.iter().filter(|volume| name.is_none_or(|name| volume.name == name));
    let mut copies: Vec<CopyStatus> = volumes.filter_map(|volume| describe(servers, volume)).collect();
    if name.is_none() {
        copies.retain(|copy| !is_of_this_pool(copy));
    }
    copies
}

/// Describes a volume of this pool from its bricks' disks, if it has been a secondary. It need not be started.
pub fn describe(servers: &Servers, volume: &Volume) -> Option<CopyStatus> {
    let hosts: BTreeSet<Uuid> = volume.bricks.iter().map(|brick| brick.server).collect();
    let request = |_| PeerRequest::Geo(GeoRequest::Stamps { volume: volume.name.clone() });
    let mut bricks: BTreeMap<usize, BrickStamp> = BTreeMap::new();
    for (_, reply) in servers.request_all(hosts.into_iter(), request) {
        if let Ok(PeerReply::Geo(GeoReply::Stamps(own))) = reply {
            bricks.extend(own);
        }
    }
    let set_size = volume.geometry.set_size();
    let sets: Vec<Vec<BrickStamp>> = (0..volume.bricks.len())
        .step_by(set_size)
        .map(|first| bricks.range(first..first + set_size).map(|(_, stamp)| stamp.clone()).collect())
        .collect();
    let stamps = Stamps::new(&sets);
    let newest = stamps.newest()?;
    let unstamped = (0..sets.len()).filter(|set| stamps.by_subvolume[*set].is_none());
    Some(CopyStatus {
        volume: volume.name.clone(),
        primary: newest.primary.name.clone(),
        complete_s: if sets.len() < newest.subvolumes { None } else { stamps.complete_s() },
        unknown_bricks: unstamped.map(|set| volume.bricks[set * set_size].to_string()).collect(),
        foreign_write_s: stamps.foreign_write_s,
        is_released: newest.is_released,
    })
}
