//! Collects the heal state of a set's bricks from their servers.

use std::io;
use std::path::Path;
use std::sync::Arc;

use gluster_api::{Brick, ProcessRole, Refusal, Volume};
use uuid::Uuid;

use super::inspection::{PendingHeals, Vacancy};
use super::safety::Presence;
use super::{Inspection, Replica};
use crate::glusterd::admission::{Contents, Origin};
use crate::glusterd::local_server::LocalServer;
use crate::glusterd::peer_client::PeerClient;
use crate::glusterd::peers::{PeerReply, PeerRequest};
use crate::glusterd::processes::Processes;
use crate::glusterd::{brick_path, expected_mounts, parallel, snapshots};

/// Reads a local brick's disk directly, and asks the other servers for theirs.
#[derive(Clone)]
pub struct Inspector {
    local: Arc<LocalServer>,
    processes: Arc<Processes>,
    client: Arc<PeerClient>,
}

impl Inspector {
    pub fn new(local: Arc<LocalServer>, processes: Arc<Processes>, client: Arc<PeerClient>) -> Self {
        Self { local, processes, client }
    }

    /// Reads the heal state of all bricks of a replica set from their servers, in parallel.
    pub fn inspect<'a>(&self, volume: &Volume, set: &'a [Brick]) -> Vec<Replica<'a>> {
        let own = self.clone();
        let asked = volume.clone();
        let bricks = set.to_vec();
        let found = parallel::map(0..set.len(), move |index| own.presence(&asked, &bricks[index], &bricks));
        let replica =
            |(index, (brick, presence))| Replica { brick, is_arbiter: volume.is_arbiter(index), presence };
        set.iter().zip(found).enumerate().map(replica).collect()
    }

    /// Reads directories in parallel, without their changelogs. They need not be bricks yet.
    pub fn inspect_directories(
        &self,
        volume: &str,
        volume_id: Uuid,
        bricks: Vec<Brick>,
    ) -> Vec<Option<Inspection>> {
        let own = self.clone();
        let volume = volume.to_owned();
        parallel::map(bricks, move |brick| {
            match own.request_inspection(&volume, volume_id, &brick, Vec::new()) {
                Ok(PeerReply::Inspection(found)) => Some(found),
                _ => None,
            }
        })
    }

    /// Reads the heal state of a brick of this server, or of a directory that is to become one.
    pub fn inspect_local(&self, volume: &str, volume_id: Uuid, brick: &Brick, set: &[String]) -> PeerReply {
        let found = Inspection::read(Path::new(&brick.path), &brick.id, set);
        match found.and_then(|found| Ok((found, Contents::read(&self.local, volume_id, brick)?))) {
            Ok((found, contents)) => PeerReply::Inspection(Inspection {
                is_running: self.processes.brick(volume, brick).is_some(),
                is_marked: brick_path::is_marked(&brick.path, volume_id),
                vacancy: self.vacancy(brick, &contents.origin),
                contents: Some(contents),
                ..found
            }),
            Err(error) => PeerReply::Refused(Refusal(format!("{brick}: {error}"))),
        }
    }

    fn vacancy(&self, brick: &Brick, origin: &Origin) -> Option<Vacancy> {
        let vacancy = match origin {
            Origin::Blank if Path::new(&brick.path).exists() => Vacancy::EmptyDirectory,
            Origin::Blank => Vacancy::NoDirectory,
            Origin::Plain => Vacancy::PlainFiles,
            _ => return None,
        };
        let is_mounted = expected_mounts::require_disk(&*self.local.host, &brick.host, &brick.path).is_ok()
            && (brick.logical_volume.is_none() || snapshots::is_mounted(brick));
        is_mounted.then_some(vacancy)
    }

    fn request_inspection(
        &self,
        volume: &str,
        volume_id: Uuid,
        brick: &Brick,
        set: Vec<String>,
    ) -> io::Result<PeerReply> {
        if brick.server == self.local.id {
            return Ok(self.inspect_local(volume, volume_id, brick, &set));
        }
        let request =
            PeerRequest::InspectBrick { volume: volume.to_owned(), volume_id, brick: brick.clone(), set };
        self.client.request(brick.server, &request)
    }

    /// Estimates a brick's heal state when its server runs an earlier release, which reports only the size of
    /// the heal index. The brick is assumed to blame every other brick of its replica set for that many
    /// files.
    fn estimate(&self, volume: &Volume, brick: &Brick, set: &[Brick]) -> Option<Inspection> {
        let request = PeerRequest::Status { volume: volume.name.clone(), in_depth: true };
        let Ok(PeerReply::Status(processes)) = self.client.request(brick.server, &request) else {
            return None;
        };
        let process =
            processes.into_iter().find(|process| process.role == ProcessRole::Brick(brick.into()))?;
        let pending =
            PendingHeals { count: process.pending_heals.unwrap_or_default() as u64, examples: Vec::new() };
        let blamed = set.iter().filter(|other| *other != brick && pending.count > 0);
        Some(Inspection {
            is_running: process.pid.is_some(),
            is_marked: process.pending_heals.is_some(),
            has_entries: process.pending_heals.is_some(),
            pending: blamed.map(|other| (other.id.clone(), pending.clone())).collect(),
            ..Inspection::default()
        })
    }

    fn presence(&self, volume: &Volume, brick: &Brick, set: &[Brick]) -> Presence {
        use io::ErrorKind::{ConnectionRefused, ConnectionReset, InvalidData, UnexpectedEof, WouldBlock};
        // Only replicas blame each other.
        let ids = set.iter().filter(|_| !volume.is_dispersed()).map(|brick| brick.id.clone()).collect();
        match self.request_inspection(&volume.name, volume.id, brick, ids).map_err(|error| error.kind()) {
            Ok(PeerReply::Inspection(found)) => Presence::Inspected(found),
            // An earlier release closes the connection on an unknown request.
            Err(UnexpectedEof | ConnectionReset) => {
                self.estimate(volume, brick, set).map_or(Presence::Unmanaged, Presence::Inspected)
            }
            Err(ConnectionRefused | InvalidData | WouldBlock) => Presence::Unmanaged,
            _ => Presence::Lost,
        }
    }
}
