//! Establishes a connection to a brick: port lookup, TCP connect, TLS and SETVOLUME.

use std::io;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, OnceLock};

use gluster_client::{Graph, Session};
use gluster_format::dict::{Dict, Value};
use gluster_format::handshake::{SUBDIRECTORY_KEY, SetVolume, SetVolumeReply};
use gluster_format::lease::{FEATURE_KEY, REVISION};
use gluster_format::ping_timeout;
use gluster_format::program::{FOP, HANDSHAKE, Handshake};
use gluster_format::set_membership::SetMembership;
use gluster_format::volfile::{Volume as Translator, boolean};
use gluster_format::write_delegation::{reclaim_pair, reclaims};
use gluster_format::xdr::{Reader, Xdr};
use gluster_mount_options::Family;
use gluster_rpc::TlsConfig;
use gluster_rpc::client::{call, protocol_error};
use tls::Stream;

use super::connection::Connection;
use super::{BrickConnections, BrickLink, REFUSAL};
use crate::portmap;
use crate::tcp::{connect, connect_privileged, with_tls_advice};

const VOLUME_ID_KEY: &str = "volume-id";

/// A brick's answer to SETVOLUME, if it does not admit this client.
#[derive(Debug, thiserror::Error)]
#[error("the brick refused this client: {why}")]
struct Refusal {
    why: String,
    is_of_authentication: bool,
}

pub(super) fn is_failed_authentication(error: &io::Error) -> bool {
    error
        .get_ref()
        .and_then(|cause| cause.downcast_ref::<Refusal>())
        .is_some_and(|it| it.is_of_authentication)
}

/// Connects to the brick of a `protocol/client` translator, up to the point of SETVOLUME.
///
/// # Errors
/// If the brick's port is not known, or the connection or TLS fails.
pub fn connect_brick(brick: &Translator, tls: Option<&TlsConfig>) -> io::Result<Stream> {
    let get = |key: &str| brick.get(key).unwrap_or_default();
    let host = get("remote-host");
    let family = Family::named(get("transport.address-family"));
    let port = match get("remote-port").parse() {
        Ok(port) => port,
        Err(_) => portmap::brick_port(host, get("remote-subvolume"), family)?,
    };
    match boolean(get("client-bind-insecure")) {
        Some(false) => connect_privileged(host, port, family, tls),
        _ => connect(host, port, family, tls),
    }
}

impl BrickConnections {
    /// Makes the bricks of any other volume than the first one refuse this client. A mount must not write to a
    /// new volume that has got the name or the bricks of its own.
    pub fn keep_volume(&self) {
        self.volume_id.get_or_init(OnceLock::new);
    }

    /// Connects to a brick and performs the SETVOLUME handshake.
    pub(super) fn handshake(&self, link: &BrickLink, count: u32) -> io::Result<Arc<Connection>> {
        let mut stream = match self.tunnel.get() {
            Some(tunnel) => tunnel.connect_brick(&link.translator)?,
            None => {
                let tls = link.tls.lock().clone();
                connect_brick(&link.translator, tls.as_deref())?
            }
        };
        if count > 0 {
            self.check_replicas_are_known(link)?;
        }
        let peer = stream.socket().peer_addr()?.ip();
        link.is_local.store(peer.is_loopback() || peer == stream.socket().local_addr()?.ip(), Relaxed);
        let identity = format!("{}{}-RECON_NO:-{count}", self.identity, link.translator.name);
        let mut dict = Dict::from_iter(
            [
                ("process-uuid", Value::text(identity)),
                ("process-name", Value::text("fuse")),
                ("volfile-key", Value::text(&self.name)),
                ("fops-version", Value::Int(i64::from(FOP.0))),
                ("clnt-lk-version", Value::Int(1)),
                (gluster_format::bitrot::KNOWS_DAMAGE, Value::Int(1)),
                ("client-version", Value::text("10.3")),
                ("opversion", Value::Int(gluster_conf::options::OP_VERSION_11.into())),
            ]
            .map(|(key, value)| (key.as_bytes().to_vec(), value)),
        );
        let is_mount = self.volume_id.get().is_some();
        if is_mount {
            // Other connections of a mount's process, as for a migration, must not pass for the mount.
            crate::identity::add_mount_id(&mut dict, self.separate_mount_id.get());
        }
        // The translator's options name the brick, and in a trusted volfile carry the pool's user name and
        // password.
        for (key, value) in &link.translator.options {
            dict.set(key.clone().into_bytes(), Value::text(value));
        }
        let ping_timeout_s = link.liveness.ping_timeout_s();
        dict.set(ping_timeout::OPTION.as_bytes(), Value::text(ping_timeout_s.to_string()));
        // A thin arbiter's files are in its root, and every call about them has to reach it.
        let has_files = !Graph::is_thin_arbiter(&link.translator);
        if let Some(path) = self.subdirectory.get()
            && has_files
        {
            dict.set(SUBDIRECTORY_KEY.as_bytes(), Value::text(path));
        }
        if has_files && self.leasing.get().is_some() {
            if let Some((key, files)) = reclaim_pair(&self.reclaims(link)) {
                dict.set(key.as_bytes(), files);
            }
            dict.set(FEATURE_KEY.as_bytes(), Value::Int(1));
        }
        let volume_id = self.volume_id.get().filter(|_| has_files);
        if let Some(id) = volume_id.and_then(OnceLock::get) {
            dict.set(VOLUME_ID_KEY.as_bytes(), Value::text(id));
        }
        let mut arguments = Vec::new();
        SetVolume { dict: dict.serialize().into() }.write(&mut arguments);
        let procedure = (HANDSHAKE.0, HANDSHAKE.1, Handshake::SetVolume as u32);
        let answer = with_tls_advice(&mut stream, "set client.ssl on", |stream| {
            call(stream, 1, procedure, &arguments)
        })?;
        let reply = SetVolumeReply::read(&mut Reader::new(&answer)).map_err(protocol_error)?;
        let reply_dict = Dict::deserialize(&reply.dict).map_err(protocol_error)?;
        if reply.result < 0 {
            let why = String::from_utf8_lossy(reply_dict.text("ERROR").unwrap_or(b"no reason")).into_owned();
            return Err(io::Error::new(
                io::ErrorKind::PermissionDenied,
                Refusal { is_of_authentication: why.starts_with(REFUSAL), why },
            ));
        }
        let lease_revision = reply_dict.number(FEATURE_KEY);
        if lease_revision.is_some_and(|revision| revision < REVISION) {
            return Err(io::Error::new(
                io::ErrorKind::Unsupported,
                "the brick runs Lockstep 0.2.0 or earlier, which must be upgraded to 0.3.0 first",
            ));
        }
        if let Some((kept, id)) = volume_id.zip(reply_dict.text(VOLUME_ID_KEY)) {
            kept.get_or_init(|| id.to_vec());
        }
        reply_dict
            .text(VOLUME_ID_KEY)
            .filter(|_| has_files)
            .inspect(|id| _ = self.served_volume.set(id.to_vec()));
        self.attach_unless_former(link, stream.socket(), SetMembership::from_reply(&reply_dict))?;
        let session = |_| Session::default().with_reclaimed(&reclaims(&reply_dict));
        Connection::start(
            stream,
            &self.reactor,
            &self.volume,
            self.leasing.get().cloned().zip(lease_revision.map(session)),
            (is_mount && reply_dict.contains(ping_timeout::FEATURE_KEY)).then_some(ping_timeout_s),
            self.term.get().cloned(),
        )
    }
}
