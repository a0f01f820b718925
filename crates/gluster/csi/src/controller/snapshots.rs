//! A claim's snapshot is its directory in a snapshot of the whole volume. Its ID is `CLAIM#SNAPSHOT`.

use gluster_connections::directories::{Directory, VolumeClient, VolumeError};
use gluster_format::snapshot_order::{NAME_PREFIX, state};
use tonic::{Code, Status};

use super::claim::{Claim, Contents};
use super::{Controller, parse_id, unusable};
use crate::access::{own_entries, refuse_secrets};
use crate::digest;
use crate::errors::{failed, require};
use crate::messages::{
    CreateSnapshotRequest, CreateSnapshotResponse, Empty, Snapshot, SnapshotReference, Timestamp,
};
use crate::volume_id::VolumeId;

/// No snapshot can have an ID that is malformed.
fn parse_snapshot_id(text: &str) -> Result<(VolumeId, &str), Status> {
    require("snapshot ID", !text.is_empty())?;
    let is_name = |name: &str| {
        (1..255).contains(&name.len())
            && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
    };
    let parts = text.split_once('#').filter(|(_, name)| is_name(name));
    let parts = parts.and_then(|(claim, name)| Some((VolumeId::parse(claim).ok()?, name)));
    parts.ok_or_else(|| {
        Status::not_found(format!("snapshotHandle `{text}` is not [POOL:]VOLUME[/DIRECTORY]#SNAPSHOT"))
    })
}

impl Controller {
    /// Returns when the snapshot was taken.
    fn order(&self, claim: &VolumeId, name: &str, is_wanted: bool) -> Result<i64, Status> {
        let _turn = self.pending.begin(format!("snapshot {name}"))?;
        let what = format!("cannot {} snapshot {name} of {claim}", if is_wanted { "take" } else { "delete" });
        let (client, root) = self.volume(claim)?;
        let reply = client.order_snapshot(&root, name, is_wanted).map_err(failed(&what))?;
        let (code, why) = match (reply.state, String::from_utf8_lossy(&reply.message)) {
            (state::DONE, _) => return Ok(reply.created_s.cast_signed()),
            (state::PENDING, _) => (Code::Aborted, "the server is still at work".into()),
            (state::REFUSED, why) => (Code::FailedPrecondition, why),
            (state::NAME_IN_USE, why) => (Code::AlreadyExists, why),
            (state::AT_LIMIT, why) => (Code::ResourceExhausted, why),
            (_, why) => (Code::Unavailable, why),
        };
        Err(Status::new(code, format!("{what}: {why}")))
    }

    pub(super) fn open_snapshot(&self, snapshot_id: &str) -> Result<Contents, Status> {
        let (claim, name) = parse_snapshot_id(snapshot_id)?;
        Claim::new(self.snapshot_root(&claim, name)?, &claim).contents()
    }

    fn snapshot_root(&self, claim: &VolumeId, name: &str) -> Result<Directory, Status> {
        let servers = self.pools.servers(claim.pool())?;
        let key = format!("snaps/{name}/{}", claim.volume());
        VolumeClient::new(servers.hosts(), &format!("/{key}")).root().map_err(|why| match why {
            VolumeError::Unknown => Status::not_found(format!(
                "snapshot {name} of {} does not exist, or is not activated",
                claim.volume()
            )),
            why => unusable(&servers.source(&key), &why),
        })
    }

    pub(super) fn create_snapshot(
        &self,
        request: CreateSnapshotRequest,
    ) -> Result<CreateSnapshotResponse, Status> {
        let CreateSnapshotRequest { source_volume_id, name, secrets, parameters } = request;
        require("name", !name.is_empty())?;
        refuse_secrets(&secrets)?;
        if let Some((key, _)) = own_entries(&parameters).next() {
            return Err(Status::invalid_argument(format!(
                "VolumeSnapshotClass: `{key}` is unknown; there are no parameters"
            )));
        }
        let claim = parse_id(&source_volume_id)?;
        let name = format!("{NAME_PREFIX}{}-{}", digest(&name), digest(&claim.to_string()));
        match self.claim(&claim)?.confirm_existence() {
            // An earlier call may have taken the snapshot before the claim was deleted.
            Err(absent) if absent.code() == Code::NotFound => match self.snapshot_root(&claim, &name) {
                Err(status) if status.code() == Code::NotFound => return Err(absent),
                root => drop(root?),
            },
            existence => existence?,
        }
        let creation_time = Some(Timestamp { seconds: self.order(&claim, &name, true)? });
        let snapshot_id = format!("{claim}#{name}");
        // The snapshot exists, so the caller must come back for it.
        let root =
            self.snapshot_root(&claim, &name).map_err(|status| Status::unavailable(status.message()))?;
        let contents = match Claim::new(root, &claim).contents() {
            Ok(contents) => contents,
            // The claim was deleted before the snapshot was taken. The caller gets no ID with which to delete that.
            Err(absent) if absent.code() == Code::NotFound => {
                self.order(&claim, &name, false)?;
                return Err(absent);
            }
            Err(status) => return Err(Status::unavailable(status.message())),
        };
        tracing::info!("took {snapshot_id}");
        let snapshot = Snapshot {
            size_bytes: contents.capacity_bytes,
            snapshot_id,
            source_volume_id,
            creation_time,
            ready_to_use: true,
        };
        Ok(CreateSnapshotResponse { snapshot: Some(snapshot) })
    }

    pub(super) fn delete_snapshot(&self, request: SnapshotReference) -> Result<Empty, Status> {
        refuse_secrets(&request.secrets)?;
        match parse_snapshot_id(&request.snapshot_id)
            .and_then(|(claim, name)| self.order(&claim, name, false))
        {
            Err(status) if status.code() != Code::NotFound => Err(status),
            _ => Ok(Empty {}),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_names_a_claim_and_one_snapshot() {
        let (claim, name) = parse_snapshot_id("far:data/claims/a#scheduled-data_GMT-2027.01.01").unwrap();
        assert_eq!(
            (claim.to_string().as_str(), name),
            ("far:data/claims/a", "scheduled-data_GMT-2027.01.01")
        );
        for wrong in ["data/claims/a", "data#", "data#a/b", "#a", "data/..#a"] {
            assert_eq!(parse_snapshot_id(wrong).unwrap_err().code(), Code::NotFound, "{wrong}");
        }
    }
}
