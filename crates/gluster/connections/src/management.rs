//! Fetches volfiles from `glusterd`, and watches them for changes.

use std::collections::HashMap;
use std::error::Error;
use std::io;
use std::time::Duration;

use gluster_format::dict::{Dict, Value};
use gluster_format::handshake::{GetSpec, GetSpecReply, ListSnapshots, ListSnapshotsReply, PAUSE_KEY};
use gluster_format::program::{HANDSHAKE, Handshake};
use gluster_format::snapshot_order::{self, Order, OrderReply};
use gluster_format::xdr::{Reader, Xdr};
use gluster_mount_options::Family;
use gluster_rpc::client::{call_among_callbacks, protocol_error, receive};

use crate::tcp::{IO_TIMEOUT, MANAGEMENT_TLS_ADVICE, connect_glusterd, with_tls_advice};
use crate::volfile_servers::{Address, VolfileServers};

/// `glusterd`'s TCP port.
pub const PORT: u16 = 24007;

/// The range of op-versions that this client supports (`GD_OP_VERSION_MIN`, `GD_OP_VERSION_MAX`).
const OP_VERSIONS: (i64, i64) = (1, gluster_conf::options::OP_VERSION_11 as i64);

/// The volfile is fetched again after this long without a notification, because a silent server may be dead.
const REFETCH_INTERVAL: Duration = Duration::from_secs(60);

/// How often a paused mount asks whether it may continue, in case `glusterd` does not notify it.
const PAUSE_POLL: Duration = Duration::from_secs(1);

/// The delay between attempts to reach a volfile server.
const RETRY: Duration = Duration::from_secs(1);

/// The key under which `glusterd` lists the other servers of its pool.
const PEERS_KEY: &str = "cluster.brick-vol-servers";

/// The reply to GETSPEC.
pub struct Specification {
    /// The volfile.
    pub text: String,
    peers: String,
    /// `glusterd` is changing the volume's bricks, and wants the mount to pause.
    wants_pause: bool,
    /// A notification has overtaken the reply.
    is_outdated: bool,
}

/// A mount, as [`watch`] drives it.
pub trait Follower {
    type Error: Error;
    /// Applications' requests wait until this is dropped.
    type Pause<'a>
    where
        Self: 'a;

    fn pause(&self) -> Self::Pause<'_>;

    /// Switches the paused mount to a new volfile.
    ///
    /// # Errors
    /// If the mount cannot serve that volfile.
    fn apply(&self, text: &str) -> Result<(), Self::Error>;
}

/// A connection to `glusterd`, on which it serves volfiles and announces their changes.
pub struct Server {
    host: String,
    stream: tls::Stream,
    /// A notification has arrived during the last call.
    is_notified: bool,
}

impl Server {
    /// Connects to the `glusterd` on `host`.
    ///
    /// # Errors
    /// If the host cannot be resolved or reached.
    pub fn connect(host: &str, port: u16, family: Option<Family>) -> io::Result<Self> {
        Ok(Self { host: host.to_owned(), stream: connect_glusterd(host, port, family)?, is_notified: false })
    }

    /// Uses a connection that is open. `host` appears only in messages.
    pub fn on(stream: tls::Stream, host: &str) -> Self {
        Self { host: host.to_owned(), stream, is_notified: false }
    }

    /// Fetches the volfile with the key `volume`.
    ///
    /// # Errors
    /// If `glusterd` does not reply, or refuses.
    pub fn volfile(&mut self, volume: &str) -> io::Result<String> {
        self.specification(volume, None).map(|specification| specification.text)
    }

    /// Lists the activated snapshots of a volume, each as its name and the name of its own volume.
    ///
    /// # Errors
    /// If `glusterd` does not reply, or refuses.
    pub fn snapshots(&mut self, volume: &str) -> io::Result<Vec<(String, String)>> {
        let mut arguments = Vec::new();
        let dict = Dict::from_iter([(&b"volname"[..], Value::text(volume))]).serialize();
        ListSnapshots { dict: dict.into() }.write(&mut arguments);
        let procedure = (HANDSHAKE.0, HANDSHAKE.1, Handshake::GetSnapshotInfo as u32);
        let (answer, _) = call_among_callbacks(&mut self.stream, 1, procedure, &arguments)?;
        let reply = ListSnapshotsReply::read(&mut Reader::new(&answer)).map_err(protocol_error)?;
        if reply.result < 0 {
            return Err(io::Error::from_raw_os_error(reply.errno.max(1)));
        }
        let dict = Dict::deserialize(&reply.dict).map_err(protocol_error)?;
        let text = |key: &str, number: u32| {
            Some(str::from_utf8(dict.text(format!("{key}.{number}"))?).ok()?.to_owned())
        };
        Ok((1..).map_while(|number| text("snapname", number).zip(text("snap-volname", number))).collect())
    }

    /// Places an order, or asks how far it is.
    ///
    /// # Errors
    /// If `glusterd` does not reply, or takes no orders.
    pub fn order_snapshot(&mut self, order: &Order<'_>) -> io::Result<OrderReply<'static>> {
        let mut arguments = Vec::new();
        order.write(&mut arguments);
        let procedure = (HANDSHAKE.0, HANDSHAKE.1, snapshot_order::PROCEDURE);
        let (answer, _) = call_among_callbacks(&mut self.stream, 1, procedure, &arguments)?;
        let OrderReply { state, message, created_s } =
            OrderReply::read(&mut Reader::new(&answer)).map_err(protocol_error)?;
        Ok(OrderReply { state, message: message.to_vec().into(), created_s })
    }

    /// `is_paused` is `None` for a client that cannot pause.
    fn specification(&mut self, volume: &str, is_paused: Option<bool>) -> io::Result<Specification> {
        let specification = with_tls_advice(&mut self.stream, MANAGEMENT_TLS_ADVICE, |stream| {
            get_spec(stream, &self.host, volume, is_paused)
        })?;
        self.is_notified |= specification.is_outdated;
        Ok(specification)
    }

    /// Blocks until `glusterd` sends a notification or [`REFETCH_INTERVAL`] passes. The volfile should then
    /// be fetched again.
    ///
    /// # Errors
    /// If the connection closes.
    pub fn wait(&mut self) -> io::Result<()> {
        self.wait_at_most(REFETCH_INTERVAL)
    }

    fn wait_at_most(&mut self, timeout: Duration) -> io::Result<()> {
        if std::mem::take(&mut self.is_notified) {
            return Ok(());
        }
        self.stream.socket().set_read_timeout(Some(timeout))?;
        let notification = receive(&mut self.stream);
        self.stream.socket().set_read_timeout(Some(IO_TIMEOUT))?;
        match notification {
            Err(why) if matches!(why.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut) => Ok(()),
            Err(why) => Err(why),
            // The content does not matter: `glusterd` sends nothing unprompted except volfile changes.
            Ok(_) => Ok(()),
        }
    }
}

/// Fetches a volfile with GETSPEC over any stream to `glusterd`. `host` is used only in messages.
///
/// # Errors
/// If `glusterd` does not reply, or refuses.
pub fn fetch_volfile(
    stream: &mut (impl io::Read + io::Write),
    host: &str,
    volume: &str,
) -> io::Result<Specification> {
    get_spec(stream, host, volume, None)
}

fn get_spec(
    stream: &mut (impl io::Read + io::Write),
    host: &str,
    volume: &str,
    is_paused: Option<bool>,
) -> io::Result<Specification> {
    let mut xdata = Dict::from_iter([
        (&b"min-op-version"[..], Value::Int(OP_VERSIONS.0)),
        (&b"max-op-version"[..], Value::Int(OP_VERSIONS.1)),
    ]);
    if let Some(is_paused) = is_paused {
        xdata.push(PAUSE_KEY.as_bytes(), Value::Int(is_paused.into()));
    }
    let mut arguments = Vec::new();
    GetSpec { flags: 0, key: volume.as_bytes().into(), xdata: xdata.serialize().into() }
        .write(&mut arguments);
    let procedure = (HANDSHAKE.0, HANDSHAKE.1, Handshake::GetSpec as u32);
    let (answer, is_outdated) = call_among_callbacks(stream, 1, procedure, &arguments)?;
    let reply = GetSpecReply::read(&mut Reader::new(&answer)).map_err(protocol_error)?;
    if reply.result < 0 {
        let why = io::Error::from_raw_os_error(reply.errno.max(1));
        return Err(io::Error::new(
            why.kind(),
            format!("{host} has no volume `{volume}`, or refuses to send its volfile: {why}"),
        ));
    }
    let xdata = Dict::deserialize(&reply.xdata).unwrap_or_default();
    let peers = String::from_utf8_lossy(xdata.text(PEERS_KEY).unwrap_or_default()).into_owned();
    Ok(Specification {
        text: conf::decode(&reply.spec),
        peers,
        wants_pause: xdata.contains(PAUSE_KEY),
        is_outdated,
    })
}

/// Watches a volume's volfile, which is initially `text`. Pauses the mount for each change, and whenever `glusterd` asks
/// for that. Fails over between `servers` and, if `uses_peers`, the other servers of their pool. Does not return.
pub fn watch(
    servers: &[String],
    (port, family): (u16, Option<Family>),
    uses_peers: bool,
    volume: &str,
    mut text: String,
    mount: &impl Follower,
) {
    let mut servers = VolfileServers::new(servers, port);
    let mut watch_server = |servers: &mut VolfileServers, address: &Address| -> io::Result<()> {
        let mut server = Server::connect(&address.0, address.1, family)?;
        // Losing the server ends the pause too.
        let mut pause = None;
        loop {
            let Specification { text: now, peers, wants_pause, .. } =
                server.specification(volume, Some(pause.is_some()))?;
            if uses_peers {
                servers.learn(address, &peers);
            }
            if wants_pause {
                match pause {
                    Some(_) => server.wait_at_most(PAUSE_POLL)?,
                    None => {
                        tracing::info!("pausing while the bricks of {volume} change");
                        pause = Some(mount.pause());
                    }
                }
                continue;
            }
            if now != text {
                pause.get_or_insert_with(|| mount.pause());
                match mount.apply(&now) {
                    Ok(()) => tracing::info!("{volume} has changed"),
                    Err(why) => tracing::error!("{volume} is on hold until its volfile changes again: {why}"),
                }
                text = now;
            }
            pause = None;
            server.wait()?;
        }
    };
    let mut reported: HashMap<String, String> = HashMap::new();
    while let Some(address) = servers.next() {
        let server = &address.0;
        match watch_server(&mut servers, &address) {
            // Unlike a server that is down, a refusal does not end without the administrator.
            Err(why) if why.kind() == io::ErrorKind::PermissionDenied => {
                if reported.insert(server.to_owned(), why.to_string()) != Some(why.to_string()) {
                    tracing::warn!("cannot follow the volfile on {server}: {why}");
                }
            }
            Err(why) => tracing::debug!("{server}: {why}"),
            Ok(()) => {}
        }
        std::thread::sleep(RETRY);
    }
}
