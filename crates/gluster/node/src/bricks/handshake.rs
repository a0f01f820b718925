//! SETVOLUME, the handshake in which a client selects a brick and authenticates.

use gluster_format::dict::{Dict, Value};
use gluster_format::handshake::{MOUNT_ID_KEY, SetVolume, SetVolumeReply};
use gluster_format::set_membership::SetMembership;
use gluster_format::{Gfid, Malformed, lease, ping_timeout, write_delegation};
use rustix::io::Errno;

use gluster_rpc::{Connection, LogLimit};

use super::access::Origin;
use super::{Binding, BrickService, Session, access, encode, grace};
use crate::place::Place;

/// Why a client is not admitted. Clients log these texts, which start as upstream's do.
#[derive(Debug, thiserror::Error)]
enum SetVolumeError {
    #[error("No remote-subvolume option specified")]
    NoBrickName,
    #[error("remote-subvolume \"{0}\" is not found")]
    UnknownBrick(String),
    #[error("UUID not specified")]
    NoProcessUuid,
    #[error("Volume-ID different, possible case of same brick re-used in another volume")]
    OtherVolume,
    #[error("Authentication failed")]
    Denied,
    #[error("Authentication failed: the certificate's name '{}' is not in auth.ssl-allow", .0.escape_debug())]
    NameNotAllowed(String),
    #[error("subdirectory for mount \"{}\" is not found", .0.escape_ascii())]
    UnknownSubdirectory(Vec<u8>),
}

impl SetVolumeError {
    const fn errno(&self) -> Errno {
        match self {
            Self::NoBrickName | Self::NoProcessUuid | Self::OtherVolume => Errno::INVAL,
            Self::UnknownBrick(_) | Self::UnknownSubdirectory(_) => Errno::NOENT,
            Self::Denied | Self::NameNotAllowed(_) => Errno::ACCESS,
        }
    }
}

impl BrickService {
    /// Handles SETVOLUME, in which a client selects a brick and authenticates.
    pub(super) fn set_volume(
        &self,
        connection: &Connection<Session>,
        request: &SetVolume<'_>,
    ) -> Result<Vec<u8>, Malformed> {
        static DENIALS: LogLimit = LogLimit::new();
        let handshake = Dict::deserialize(&request.dict)?;
        let (result, errno, answer) = match self.admit(connection, &handshake) {
            Ok(binding) => {
                let session = connection.session();
                let mut reclaimed: Vec<Gfid> = Vec::new();
                if let Some(mount) = handshake.number(MOUNT_ID_KEY) {
                    binding.brick.identify(&session.client, mount as u64);
                    let seconds = handshake
                        .text(ping_timeout::OPTION)
                        .and_then(|it| str::from_utf8(it).ok()?.parse().ok());
                    grace::set_ping_timeout(connection, &binding.brick, seconds.unwrap_or_default());
                    let wanted =
                        if binding.has_leases { write_delegation::reclaims(&handshake) } else { Vec::new() };
                    reclaimed = self.reclaim_writes(&binding.brick, &session.client, mount as u64, &wanted);
                }
                let export = &self.bricks[binding.number].export;
                let id = export.volume_id;
                let membership = Place::membership(&export.name, id);
                let id = (!id.is_nil()).then(|| ("volume-id", Value::text(id.to_string())));
                let agreed = binding.has_leases.then_some((lease::FEATURE_KEY, Value::Int(lease::REVISION)));
                if handshake.contains(gluster_format::bitrot::KNOWS_DAMAGE) {
                    session.client.set_knows_damage();
                }
                let _ = session.binding.set(binding);
                let _ = session.op_version.set(handshake.number("opversion").unwrap_or_default());
                connection.identify();
                let pairs = [
                    ("child_up", Value::Int(1)),
                    ("ERROR", Value::text("Success")),
                    ("process-uuid", Value::text(&self.process)),
                    ("clnt-lk-version", Value::Uint(0)),
                    ("transport-ptr", Value::Uint(connection.id)),
                    (ping_timeout::FEATURE_KEY, Value::Int(1)),
                ];
                (
                    0,
                    0,
                    pairs
                        .into_iter()
                        .chain(id)
                        .chain(agreed)
                        .chain(membership.iter().flat_map(SetMembership::to_pairs))
                        .chain(write_delegation::reclaim_pair(&reclaimed))
                        .map(|(key, value)| (key.as_bytes(), value))
                        .collect(),
                )
            }
            Err(reason) => {
                if DENIALS.admits(connection.peer, &reason) {
                    tracing::warn!("client at {:?} was denied access: {reason}", connection.peer);
                }
                (
                    -1,
                    reason.errno().raw_os_error(),
                    Dict::from_iter([(&b"ERROR"[..], Value::text(reason.to_string()))]),
                )
            }
        };
        Ok(encode(&SetVolumeReply { result, errno, dict: answer.serialize().into() }))
    }

    /// Checks a SETVOLUME request, and confines the client if it mounts a subdirectory.
    fn admit(
        &self,
        connection: &Connection<Session>,
        handshake: &Dict<'_>,
    ) -> Result<Binding, SetVolumeError> {
        let name = handshake.text("remote-subvolume").ok_or(SetVolumeError::NoBrickName)?;
        let name = String::from_utf8_lossy(name).into_owned();
        let number = self.bricks.find(name.as_bytes());
        let found = number.and_then(|number| Some((number, self.bricks[number].brick()?)));
        let (number, brick) = found.ok_or(SetVolumeError::UnknownBrick(name))?;
        let served = &self.bricks[number].export;
        if handshake.text("process-uuid").is_none() {
            return Err(SetVolumeError::NoProcessUuid);
        }
        let id = served.volume_id.to_string();
        if !served.volume_id.is_nil()
            && handshake.text("volume-id").is_some_and(|other| other != id.as_bytes())
        {
            return Err(SetVolumeError::OtherVolume);
        }
        let policy = served.access_policy();
        let origin = Origin::of(connection);
        // The connection may have been accepted before `server.ssl` was turned on.
        if policy.tls.is_some() && connection.is_in_clear() {
            return Err(SetVolumeError::Denied);
        }
        if policy.access.lists_name(&origin) == Some(false) {
            return Err(SetVolumeError::NameNotAllowed(origin.certificate_name.unwrap_or_default()));
        }
        if !policy.access.admits(&origin, handshake) {
            return Err(SetVolumeError::Denied);
        }
        let directory = access::subdirectory(handshake).to_vec();
        let is_whole = directory == b"/";
        if !is_whole && brick.confine(&connection.session().client, &directory).is_err() {
            return Err(SetVolumeError::UnknownSubdirectory(directory));
        }
        // With mapped credentials only the brick can check permissions, so the client must not cache under
        // leases.
        let has_leases = handshake.contains(lease::FEATURE_KEY)
            && !policy.maps_callers()
            && is_whole
            && brick.policy().allows_leases();
        Ok(Binding {
            number,
            brick,
            is_trusted: policy.access.login(handshake).is_some(),
            has_leases,
            directory,
        })
    }
}
