//! Fetches the records of all bricks of a primary from their servers.

use std::collections::BTreeSet;

use gluster_api::Volume;
use gluster_geo::{Layout, Pages, Place};
use uuid::Uuid;

use super::participant::{GeoReply, GeoRequest};
use crate::glusterd::peers::{PeerReply, PeerRequest};
use crate::glusterd::servers::Servers;

pub fn layout(volume: &Volume) -> Layout {
    Layout {
        version: volume.version,
        bricks: volume.bricks.len(),
        set_size: volume.geometry.set_size(),
        arbiters: (0..volume.bricks.len()).filter(|at| volume.is_arbiter(*at)).collect(),
        data_bricks: volume.geometry.data_bricks().map(|count| count as u64),
    }
}

/// Asks only the servers for which `is_reachable` holds, so that a dead one does not delay every round.
pub fn read(
    servers: &Servers,
    session: Uuid,
    volume: &Volume,
    places: &[Place],
    is_reachable: impl Fn(Uuid) -> bool,
) -> Pages {
    let positions = |server: Uuid| (0..places.len()).filter(move |at| volume.bricks[*at].server == server);
    let request = |server: Uuid| {
        let places =
            positions(server).map(|at| (volume.bricks[at].path.clone(), places[at].clone())).collect();
        PeerRequest::Geo(GeoRequest::Read { session, places })
    };
    let hosts: BTreeSet<Uuid> =
        volume.bricks.iter().map(|brick| brick.server).filter(|id| is_reachable(*id)).collect();
    let mut pages: Pages = vec![Err("its server does not answer".into()); places.len()];
    for (server, reply) in servers.request_all(hosts.into_iter(), request) {
        match reply {
            Ok(PeerReply::Geo(GeoReply::Pages(own))) => {
                positions(server).zip(own).for_each(|(at, page)| pages[at] = page)
            }
            Ok(PeerReply::Refused(why)) => positions(server).for_each(|at| pages[at] = Err(why.0.clone())),
            _ => {}
        }
    }
    pages
}
