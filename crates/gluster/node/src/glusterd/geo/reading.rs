//! Reads the records of all bricks of a primary, and keeps the session's places in them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use gluster_api::Volume;
use gluster_geo::{Cursor, Page};
use uuid::Uuid;

use super::participant::{BrickPage, GeoReply, GeoRequest, Place};
use crate::glusterd::peers::{PeerReply, PeerRequest};
use crate::glusterd::servers::Servers;

/// How often a place is stored if only its time has changed.
const IDLE_STORE_INTERVAL: Duration = Duration::from_secs(10);

/// The page of each brick, in the volume's order, or why there is none.
pub type Pages = Vec<Result<BrickPage, String>>;

#[derive(Default)]
pub struct Places {
    /// The version of the volume whose bricks the positions refer to.
    version: u32,
    applied: BTreeMap<usize, Cursor>,
    stored: BTreeMap<usize, (Cursor, Instant)>,
}

impl Places {
    fn place(&mut self, position: usize) -> Place {
        let Some(cursor) = self.applied.get(&position).cloned() else {
            return Place { cursor: None, is_to_be_stored: false };
        };
        let is_stored = self.stored.get(&position).is_some_and(|(stored, at)| {
            let mut same_time = stored.clone();
            same_time.synced_s = cursor.synced_s;
            same_time == cursor && at.elapsed() < IDLE_STORE_INTERVAL
        });
        if !is_stored {
            self.stored.insert(position, (cursor.clone(), Instant::now()));
        }
        Place { cursor: Some(cursor), is_to_be_stored: !is_stored }
    }

    /// Asks only the servers for which `is_reachable` holds, so that a dead one does not delay every round.
    pub fn read(
        &mut self,
        servers: &Servers,
        session: Uuid,
        volume: &Volume,
        is_reachable: impl Fn(Uuid) -> bool,
    ) -> Pages {
        if self.version != volume.version {
            *self = Self { version: volume.version, ..Self::default() };
        }
        let places: Vec<Place> = (0..volume.bricks.len()).map(|position| self.place(position)).collect();
        let positions =
            |server: Uuid| (0..places.len()).filter(move |at| volume.bricks[*at].server == server);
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
                Ok(PeerReply::Refused(why)) => {
                    positions(server).for_each(|at| pages[at] = Err(why.0.clone()))
                }
                _ => {}
            }
        }
        pages
    }

    pub fn advance(&mut self, position: usize, cursor: Cursor) {
        self.applied.insert(position, cursor);
    }
}

/// The pages that have been read, each with its brick's position.
pub fn successful(pages: &Pages) -> impl Iterator<Item = (usize, &Page)> {
    pages.iter().enumerate().filter_map(|(at, read)| Some((at, &read.as_ref().ok()?.page)))
}

/// The positions of the running bricks that store data and have been read.
///
/// # Errors
/// If a set has none, so that its changes would be missed.
pub fn covering(volume: &Volume, pages: &Pages) -> anyhow::Result<Vec<usize>> {
    let is_read = |at: &usize| !volume.is_arbiter(*at) && pages[*at].as_ref().is_ok_and(|it| it.is_running);
    let (read, size): (Vec<usize>, usize) =
        ((0..pages.len()).filter(is_read).collect(), volume.geometry.set_size());
    match (0..pages.len()).step_by(size).find(|first| read.iter().all(|at| at / size != first / size)) {
        Some(first) => anyhow::bail!(
            "brick {}: {}",
            volume.bricks[first],
            pages[first].as_ref().err().map_or("it is not running", String::as_str)
        ),
        None => Ok(read),
    }
}
