//! The RPC service on port 24007: volfiles and brick ports for clients, and the peer protocol for other
//! servers.

mod peer_calls;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use gluster_api::VolumeState;
use gluster_format::dict::{Dict, Value};
use gluster_format::handshake::{
    Done, GetSpec, GetSpecReply, ListSnapshots, ListSnapshotsReply, PAUSE_KEY, PortByBrick, PortByBrickReply,
};
use gluster_format::rpc::Call;
use gluster_format::snapshot_order::{self, Order};
use gluster_format::xdr::{Reader, Xdr};
use gluster_format::{Malformed, program};
use gluster_rpc::{Connection, LogLimit, Outcome, ProgramTable, Service, TlsConfig};
use parking_lot::Mutex;

use super::local_server::LocalServer;
use super::peer_service::{PeerService, PeerSession};
use super::processes::Processes;
use super::snapshots::{SnapshotDaemons, SnapshotOrders, SnapshotServing};
use super::volfiles::{self, Volfiles};
use super::watchers::Watchers;
use super::{holding, local_user, peers, resolve};

/// The RPC programs that DUMP lists. The first three have upstream's names, and the fourth is the peer
/// protocol.
const OFFER: ProgramTable = ProgramTable(&[
    ("GF-DUMP", program::DUMP),
    ("Gluster Handshake", program::HANDSHAKE),
    ("Gluster Portmap", program::PORTMAP),
    ("Lockstep Pool", peers::PROGRAM),
]);

const ENOENT: i32 = 2;

const EACCES: i32 = 13;

/// The state of one connection.
#[derive(Default)]
pub struct Session {
    peer: Mutex<PeerSession>,
    /// The node's certificate and authorities at the time of STARTTLS.
    context: OnceLock<Arc<tls::Context>>,
    has_called: AtomicBool,
}

/// Serves the RPC programs of `glusterd`.
pub struct ManagementService {
    pub(super) local: Arc<LocalServer>,
    pub(super) processes: Arc<Processes>,
    pub(super) watchers: Arc<Watchers>,
    pub(super) volfiles: Arc<Volfiles>,
    pub(super) snapshots: Arc<SnapshotServing>,
    pub(super) snapshot_daemons: Arc<SnapshotDaemons>,
    pub(super) snapshot_orders: Arc<SnapshotOrders>,
    pub(super) peers: PeerService,
}

fn reply_with<'a>(value: &impl Xdr<'a>) -> Outcome {
    let mut bytes = Vec::new();
    value.write(&mut bytes);
    Outcome::Reply(bytes, Vec::new())
}

/// Whether the caller is on this server: it uses the Unix socket or a local address.
fn is_local(connection: &Connection<Session>) -> bool {
    connection.peer.is_none_or(|peer| resolve::is_local_address(peer.ip()))
}

/// Whether a process on this server has connected over TCP, and has made no call.
pub fn is_silent_and_local(connection: &Connection<Session>) -> bool {
    connection.peer.is_some()
        && !connection.session().has_called.load(Ordering::Relaxed)
        && is_local(connection)
}

/// Whether the caller is root on this server. Only root can open the Unix socket, but any user can connect to
/// the port.
fn is_local_root(connection: &Connection<Session>) -> bool {
    let is_root = |peer| local_user::peer_uid(connection, peer).is_some_and(control::is_own_user);
    is_local(connection) && connection.peer.is_none_or(is_root)
}

impl ManagementService {
    fn get_spec(&self, connection: &Arc<Connection<Session>>, request: &GetSpec<'_>) -> Outcome {
        static UNKNOWN: LogLimit = LogLimit::new();
        let key = String::from_utf8_lossy(&request.key).into_owned();
        if !is_local(connection) && holding::withholds_volfiles(&self.local) {
            return reply_with(&GetSpecReply { result: -1, errno: EACCES, ..GetSpecReply::default() });
        }
        let pool = self.local.pool();
        let is_local = is_local_root(connection);
        let brick = volfiles::brick_of_volfile(&pool, &key).filter(|_| is_local);
        let mut xdata = Dict::ABSENT;
        let text = match brick {
            Some((volume, brick)) => self.volfiles.served_brick_volfile(volume, brick),
            None => {
                let text = self.volfiles.client_volfile(&pool, &key, is_local);
                let state = Dict::deserialize(&request.xdata).ok().and_then(|it| it.number(PAUSE_KEY));
                if self.watchers.add(connection, &key, is_local, text.as_deref(), state.map(|it| it != 0)) {
                    xdata.push(PAUSE_KEY.as_bytes(), Value::Int(1));
                } else if !Arc::ptr_eq(&pool, &self.local.pool()) {
                    // A pause may have ended since `pool` was read, and the mount must not continue with the old bricks.
                    return self.get_spec(connection, request);
                }
                text
            }
        };
        if text.is_some() || is_local {
            connection.subscribe();
        }
        let Some(text) = text else {
            let name = format!("{key:.500}");
            if UNKNOWN.admits(connection.peer, &name) {
                tracing::info!("{:?} requested the unknown volfile {name:?}", connection.peer);
            }
            return reply_with(&GetSpecReply { result: -1, errno: ENOENT, ..GetSpecReply::default() });
        };
        let others = pool.peers.iter().filter(|peer| peer.id != self.local.id && !peer.names.is_empty());
        let servers: String =
            others.map(|peer| format!("{}:{} ", peer.name(), self.local.settings.port)).collect();
        if !servers.is_empty() {
            xdata.push(b"cluster.brick-vol-servers", Value::text(servers));
        }
        // GlusterFS's self-heal daemon writes a pid file for each volume, and crashes without this key.
        if let Some(volume) = key.strip_prefix("shd/").and_then(|name| pool.volume(name).ok()) {
            let pid_file = self.local.settings.self_heal_pid_file(volume);
            xdata.push(b"pidfile", Value::text(pid_file.to_string_lossy().as_bytes()));
        }
        reply_with(&GetSpecReply {
            result: text.len() as i32,
            errno: 0,
            spec: text.into_bytes().into(),
            xdata: xdata.serialize().into(),
        })
    }

    /// Handles GET_SNAPSHOT_INFO: lists a volume's activated snapshots.
    fn list_snapshots(
        &self,
        connection: &Connection<Session>,
        mut from: Reader<'_>,
    ) -> Result<Outcome, Malformed> {
        let request = ListSnapshots::read(&mut from)?;
        let name =
            String::from_utf8_lossy(Dict::deserialize(&request.dict)?.text("volname").unwrap_or_default())
                .into_owned();
        if !is_local(connection) && holding::withholds_volfiles(&self.local) {
            return Ok(reply_with(&ListSnapshotsReply {
                result: -1,
                errno: EACCES,
                ..ListSnapshotsReply::default()
            }));
        }
        let pool = self.local.pool();
        let mut dict = Dict::default();
        let mut count = 0;
        for snapshot in pool.snapshots_of(&name).filter(|it| it.volume.state == VolumeState::Started) {
            count += 1;
            for (key, value) in [
                ("snapname", &snapshot.name),
                ("snap-id", &snapshot.id.to_string()),
                ("snap-volname", &snapshot.volume.name),
            ] {
                dict.push(format!("{key}.{count}").into_bytes(), Value::text(value));
            }
        }
        dict.push(&b"snap-count"[..], Value::Int(count));
        Ok(reply_with(&ListSnapshotsReply { dict: dict.serialize().into(), ..ListSnapshotsReply::default() }))
    }

    /// Handles PORTBYBRICK: returns the port of a running brick or snapshot daemon of this server.
    fn port_by_brick(&self, mut from: Reader<'_>) -> Result<Outcome, Malformed> {
        let path = String::from_utf8_lossy(&PortByBrick::read(&mut from)?.brick).into_owned();
        let pool = self.local.pool();
        let all =
            pool.volumes.iter().flat_map(|volume| volume.bricks.iter().map(move |brick| (volume, brick)));
        let mut own = all.filter(|(_, brick)| brick.server == self.local.id && brick.path == path);
        let running = own.find_map(|(volume, brick)| self.processes.brick(&volume.name, brick));
        let port = running.map(|running| running.port).or_else(|| self.snapshots.port(&pool, &path));
        Ok(reply_with(&match port.or_else(|| self.snapshot_daemons.port(&path)) {
            Some(port) => PortByBrickReply { port: port.into(), ..PortByBrickReply::default() },
            None => PortByBrickReply { result: -1, errno: ENOENT, ..PortByBrickReply::default() },
        }))
    }
}

impl Service for ManagementService {
    type Session = Session;

    fn tls(&self) -> Option<Arc<TlsConfig>> {
        self.local.settings.tls.config()
    }

    fn connected(&self, _connection: &Connection<Session>) -> Session {
        Session::default()
    }

    fn call(&self, connection: &Arc<Connection<Session>>, call: &Call<'_>, mut from: Reader<'_>) -> Outcome {
        connection.session().has_called.store(true, Ordering::Relaxed);
        let (program, version, procedure) = call.procedure;
        let served = match ((program, version), procedure) {
            (program::DUMP, 1) => Ok(Outcome::Reply(OFFER.dump(), Vec::new())),
            (program::DUMP, 2) | (program::HANDSHAKE, 3 | 5) => Ok(reply_with(&Done::default())),
            (program::HANDSHAKE, 2) => GetSpec::read(&mut from)
                .map(|request| self.get_spec(connection, &request))
                .map_err(|error| error.to_string()),
            (program::HANDSHAKE, 7) => {
                self.list_snapshots(connection, from).map_err(|error| error.to_string())
            }
            (program::HANDSHAKE, snapshot_order::PROCEDURE) if !holding::withholds_volfiles(&self.local) => {
                Order::read(&mut from)
                    .map(|order| reply_with(&self.snapshot_orders.handle(&order)))
                    .map_err(|error| error.to_string())
            }
            // GlusterFS's bricks sign in with their port (`pmap_signin_rsp`). Their command lines already
            // show it.
            (program::PORTMAP, 4 | 5) if is_local(connection) => Ok(Outcome::Reply(vec![0; 8], Vec::new())),
            (program::PORTMAP, 1) => self.port_by_brick(from).map_err(|error| error.to_string()),
            (peers::PROGRAM, _) => {
                self.serve_peer(connection, procedure, from).map_err(|error| error.to_string())
            }
            _ => return Outcome::Rejected(OFFER.rejection(program, version)),
        };
        served.unwrap_or_else(Outcome::ProtocolViolation)
    }

    fn disconnected(&self, connection: &Connection<Session>) {
        self.watchers.remove(connection.id);
    }
}
