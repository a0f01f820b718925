//! The connections to a volume's bricks. The reactor does their I/O; one thread per brick connects and
//! reconnects.

mod connecting;
mod connection;
mod former_replicas;
mod handshake;
mod leasing;
mod liveness;
mod new_replicas;
mod reception;
mod report;
mod silence;
mod term;
mod times;

use std::io;
use std::sync::atomic::Ordering::{AcqRel, Acquire, Relaxed, Release};
use std::sync::atomic::{AtomicBool, AtomicI32, AtomicU8, AtomicU32, AtomicU64};
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use futures_channel::oneshot;
use gluster_client::{self as client, CompoundPurpose, Payload, RawReply, Session, Task, Transport};
use gluster_format::fop::Request;
use gluster_format::rpc::Caller;
use gluster_format::set_membership::SetMembership;
use gluster_format::volfile::Volume;
use gluster_format::{Gfid, ping_timeout};
use gluster_rpc::TlsConfig;
pub use leasing::{Invalidated, LeasedCache};
use parking_lot::{Mutex, RwLock};

use crate::reactor::Reactor;
use crate::tunnel::{HEARTBEAT_INTERVAL, Tunnel};
use connecting::Connecting;
use connection::Connection;
pub use connection::uptime;
pub use handshake::connect_brick;
use leasing::Leasing;
use liveness::{Liveness, PeerState};
pub use term::Term;
pub use times::TimestampMode;

/// What a brick says to a client that it does not admit.
pub const REFUSAL: &str = "Authentication failed";

/// The pid in all calls of a mount with `no-root-squash` (`GF_CLIENT_PID_NO_ROOT_SQUASH`).
const NO_ROOT_SQUASH_PID: i32 = -4;

/// `GF_CLIENT_PID_GSYNCD`.
const GEO_REPLICATION_PID: i32 = -1;

/// The default delay between attempts to connect to a brick.
const RETRY: Duration = Duration::from_millis(500);

/// The client's translator graph, which a graph switch replaces.
type CurrentVolume = Arc<Mutex<Weak<client::Volume>>>;

/// The real [`Transport`]: connections to all bricks of a volume, and the reactor that runs tasks and timers.
/// It outlives graph switches, so a brick that stays in the volume keeps its connection and number.
pub struct BrickConnections {
    /// The bricks, indexed by transport number. Entries are never removed, so numbers stay valid across graph
    /// switches.
    links: RwLock<Vec<Arc<BrickLink>>>,
    /// Held while a new connection is compared with the others, so that no two of them miss each other.
    attaching: Mutex<()>,
    pub reactor: Arc<Reactor>,
    /// The state for lease-based caching of names and attributes. It is set only if this mount asks the
    /// bricks for leases when it connects.
    leasing: OnceLock<Arc<Leasing>>,
    /// The directory to request with `subdir-mount`, which the bricks then present as the root.
    pub subdirectory: OnceLock<String>,
    /// Present if the bricks must keep their volume. It holds the `volume-id` of the first brick that connected.
    volume_id: OnceLock<OnceLock<Vec<u8>>>,
    /// The mount ID, if these connections must not pass for those of the process's mount.
    separate_mount_id: OnceLock<u64>,
    /// Limits the time in which calls are sent, if the mount is `exclusive`.
    term: OnceLock<Arc<Term>>,
    /// The key of the volfile whose changes the mount follows, if it does.
    followed_volume: OnceLock<String>,
    /// Overrides [`RETRY`], the default delay between attempts to connect to a brick.
    pub retry: OnceLock<Duration>,
    /// Which calls to the bricks carry the client's timestamp (`features.ctime`): a [`TimestampMode`], stored
    /// as a number.
    times: AtomicU8,
    /// The negative pid that all calls carry, or 0.
    internal_pid: AtomicI32,
    /// Carries all connections, if the volume is at another site.
    pub tunnel: OnceLock<Arc<dyn Tunnel>>,
    /// The volume id that the first brick has reported, as text.
    pub served_volume: OnceLock<Vec<u8>>,
    /// The volume's name, sent as `volfile-key`.
    name: String,
    /// The prefix of the `process-uuid` that identifies this process to all bricks.
    identity: String,
    /// The client's current translator graph, which is told to reopen its files when a brick reconnects.
    volume: CurrentVolume,
    /// The epoch: the number of times that any brick has connected or disconnected.
    epoch: AtomicU64,
    owners: AtomicU64,
}

/// One brick, and its current connection if there is one.
struct BrickLink {
    /// The brick's `protocol/client` translator.
    translator: Volume,
    /// The TLS options of the latest volfile, for the next connection. `None` means clear text.
    tls: Mutex<Option<Arc<TlsConfig>>>,
    liveness: Liveness,
    /// What the brick said about its set when it last connected.
    membership: Mutex<Option<SetMembership>>,
    was_tried: AtomicBool,
    /// The brick is on this machine.
    is_local: AtomicBool,
    /// The reason for the last failure to connect, or the last disconnect.
    last_error: Mutex<String>,
    /// The last attempt to connect has failed because the brick did not authenticate this client.
    is_refused: AtomicBool,
    /// The brick has left the graph: do not reconnect.
    is_removed: AtomicBool,
    current: Mutex<Option<Arc<Connection>>>,
    /// The number of connects and disconnects so far. It is odd while connected.
    changes: AtomicU32,
}

impl BrickLink {
    /// Applies the options that can change while the brick stays in the volume.
    fn configure(&self, translator: &Volume) -> io::Result<()> {
        *self.tls.lock() = TlsConfig::if_enabled(&translator.options).map(Arc::new);
        self.liveness.configure(translator)
    }

    fn connection(&self) -> Option<u32> {
        let changes = self.changes.load(Acquire);
        (changes % 2 == 1).then_some(changes)
    }

    fn host_and_path(&self) -> (Option<&str>, Option<&str>) {
        host_and_path(&self.translator)
    }

    /// The brick's name in the form `HOST:PATH`.
    fn brick(&self) -> String {
        let (host, path) = self.host_and_path();
        format!("{}:{}", host.unwrap_or_default(), path.unwrap_or_default())
    }

    fn remove(&self) {
        self.is_removed.store(true, Release);
        self.liveness.close();
    }
}

fn host_and_path(brick: &Volume) -> (Option<&str>, Option<&str>) {
    (brick.get("remote-host"), brick.get("remote-subvolume"))
}

impl Drop for BrickConnections {
    fn drop(&mut self) {
        self.reactor.shutdown();
    }
}

impl BrickConnections {
    /// Starts the reactor and the liveness monitor for the volume `name`, with no bricks yet.
    ///
    /// # Errors
    /// If a thread or descriptor cannot be created.
    pub fn new(name: &str) -> io::Result<Arc<Self>> {
        let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
        let context = uuid::Uuid::new_v4();
        let process = std::process::id();
        let links = Arc::new(Self {
            links: RwLock::default(),
            attaching: Mutex::default(),
            reactor: Reactor::start()?,
            leasing: OnceLock::new(),
            subdirectory: OnceLock::new(),
            volume_id: OnceLock::new(),
            separate_mount_id: OnceLock::new(),
            term: OnceLock::new(),
            followed_volume: OnceLock::new(),
            retry: OnceLock::new(),
            times: AtomicU8::new(TimestampMode::OfChanges as u8),
            internal_pid: AtomicI32::new(0),
            tunnel: OnceLock::new(),
            served_volume: OnceLock::new(),
            name: name.to_owned(),
            identity: format!("CTX_ID:{context}-GRAPH_ID:0-PID:{process}-HOST:{host}-PC_NAME:"),
            volume: Arc::default(),
            epoch: AtomicU64::new(0),
            owners: AtomicU64::new(1),
        });
        liveness::monitor(Arc::downgrade(&links))?;
        Ok(links)
    }

    /// New connections with the same access, which the bricks give up after the same silence as a mount's.
    ///
    /// # Errors
    /// As for [`Self::new`].
    pub fn for_separate_mount(&self) -> io::Result<Arc<Self>> {
        let separate = Self::new(&self.name)?;
        separate.keep_volume();
        separate.separate_mount_id.get_or_init(|| uuid::Uuid::new_v4().as_u64_pair().1);
        if let Some(path) = self.subdirectory.get() {
            separate.subdirectory.get_or_init(|| path.clone());
        }
        Ok(separate)
    }

    /// Makes all later connections send only within the returned term.
    pub fn limit_to_term(&self) -> Arc<Term> {
        Arc::clone(self.term.get_or_init(Arc::default))
    }

    /// Sends the calls that have waited for a renewal of the term.
    pub fn send_queued(&self) {
        for connection in self.open_connections() {
            self.reactor.flush_soon(connection);
        }
    }

    /// Makes all later calls ask for exemption from `root-squash` and `all-squash`.
    pub fn exempt_from_squashing(&self) {
        self.internal_pid.store(NO_ROOT_SQUASH_PID, Relaxed);
    }

    /// Makes all later calls those of geo-replication, which may write to a read-only volume.
    pub fn act_as_geo_replication(&self) {
        self.internal_pid.store(GEO_REPLICATION_PID, Relaxed);
    }

    /// Sends a request to every connected brick as an application's, even if other calls are an internal client's.
    pub fn broadcast_as_application(&self, request: &Request<'_>) -> Vec<oneshot::Receiver<RawReply>> {
        let caller = Caller::default();
        let purpose = || CompoundPurpose::Request(request);
        self.open_connections().iter().map(|to| to.call(&caller, purpose(), Payload::default())).collect()
    }

    fn link(&self, brick: usize) -> Arc<BrickLink> {
        Arc::clone(&self.links.read()[brick])
    }

    fn current(&self, brick: usize) -> Option<Arc<Connection>> {
        self.links.read()[brick].current.lock().clone()
    }

    fn open_connections(&self) -> Vec<Arc<Connection>> {
        self.all().iter().filter_map(|link| link.current.lock().clone()).collect()
    }

    fn send(
        &self,
        brick: usize,
        caller: &Caller<'_>,
        purpose: CompoundPurpose<'_>,
        payload: Payload<'_>,
    ) -> oneshot::Receiver<RawReply> {
        let stamped = self.restamp(caller, purpose);
        let caller: &Caller<'_> = stamped.as_ref().unwrap_or(caller);
        let pid = self.internal_pid.load(Relaxed);
        let exempt = (pid < 0 && caller.pid >= 0).then(|| Caller { pid, ..caller.clone() });
        let caller: &Caller<'_> = exempt.as_ref().unwrap_or(caller);
        self.current(brick).map_or_else(|| oneshot::channel().1, |to| to.call(caller, purpose, payload))
    }

    fn all(&self) -> Vec<Arc<BrickLink>> {
        self.links.read().clone()
    }

    /// Starts connecting to those `bricks` that are new.
    ///
    /// # Errors
    /// If a thread cannot be started or a socket option cannot be set.
    pub fn connect(self: &Arc<Self>, bricks: &[Volume]) -> io::Result<Connecting<'_>> {
        let mut numbers = Vec::with_capacity(bricks.len());
        let known = self.all().len();
        let begun = Instant::now();
        for brick in bricks {
            let all = self.all();
            let is_known = |link: &Arc<BrickLink>| {
                link.host_and_path() == host_and_path(brick) && !link.is_removed.load(Acquire)
            };
            let number = all.iter().position(is_known);
            numbers.push(number.unwrap_or(all.len()));
            if let Some(number) = number {
                all[number].configure(brick)?;
            } else {
                let link = Arc::new(BrickLink {
                    translator: brick.clone(),
                    tls: Mutex::default(),
                    liveness: Liveness::default(),
                    membership: Mutex::default(),
                    was_tried: AtomicBool::new(false),
                    is_local: AtomicBool::new(false),
                    last_error: Mutex::default(),
                    is_refused: AtomicBool::new(false),
                    is_removed: AtomicBool::new(false),
                    current: Mutex::default(),
                    changes: AtomicU32::new(0),
                });
                link.configure(brick)?;
                self.links.write().push(Arc::clone(&link));
                let links = Arc::clone(self);
                let thread = std::thread::Builder::new().name(format!("brick/{}", all.len()));
                thread.spawn(move || links.maintain(&link))?;
            }
        }
        Ok(Connecting { connections: self, numbers, known, begun })
    }

    /// Registers the current graph, for reopening files and for failover decisions.
    pub fn set_volume(&self, volume: &Arc<client::Volume>) {
        *self.volume.lock() = Arc::downgrade(volume);
    }

    /// The current graph, unless it has been dropped.
    pub fn volume(&self) -> Option<Arc<client::Volume>> {
        self.volume.lock().upgrade()
    }

    /// Whether the brick of a `protocol/client` translator is connected.
    pub fn is_connected(&self, brick: &Volume) -> bool {
        self.all()
            .iter()
            .any(|link| link.host_and_path() == host_and_path(brick) && link.connection().is_some())
    }

    /// Permanently closes the connections to all bricks except those whose indices in this connection table
    /// are in `bricks`.
    pub fn disconnect_all_except(&self, bricks: &[usize]) {
        let others = self.all().into_iter().enumerate().filter(|(number, _)| !bricks.contains(number));
        others.for_each(|(_, link)| link.remove());
    }

    /// The body of the thread that each brick has: connects to the brick and reconnects after every failure,
    /// until the brick is removed from the client's translator graph.
    fn maintain(&self, link: &BrickLink) {
        let mut count = 0;
        while !link.is_removed.load(Acquire) {
            let connected = self.handshake(link, count);
            count += 1;
            link.is_refused
                .store(connected.as_ref().is_err_and(handshake::is_failed_authentication), Release);
            let why = match connected {
                Ok(connection) => {
                    *link.current.lock() = Some(Arc::clone(&connection));
                    if link.is_removed.load(Acquire) {
                        link.remove();
                    }
                    if let Some(term) = self.term.get() {
                        term.ask_for_renewal();
                    }
                    self.return_needless_reclaims(link);
                    self.note_connection_change(link);
                    link.was_tried.store(true, Release);
                    tracing::info!("connected to {}", link.translator.name);
                    if let Some(volume) = self.volume() {
                        self.spawn(Box::pin(async move { volume.reopen_files().await }));
                    }
                    observe::refresh();
                    let heartbeat = self.tunnel.get().map(|_| HEARTBEAT_INTERVAL);
                    let ended = connection.run_timers(&link.liveness, heartbeat);
                    self.note_connection_change(link);
                    link.liveness.close();
                    *link.current.lock() = None;
                    // Cancel waiting calls only now, so that their callers see the new epoch.
                    connection.close();
                    ended.to_string()
                }
                Err(why) => why.to_string(),
            };
            let previous = std::mem::replace(&mut *link.last_error.lock(), why.clone());
            if why != previous && !link.is_removed.load(Acquire) {
                tracing::warn!("no connection to {}: {why}", link.translator.name);
            }
            link.was_tried.store(true, Release);
            observe::refresh();
            std::thread::sleep(*self.retry.get().unwrap_or(&RETRY));
        }
    }

    /// Lists the disconnected bricks with their last errors, for messages.
    pub fn describe_disconnected(&self) -> String {
        let missing = self
            .all()
            .into_iter()
            .filter(|link| link.connection().is_none() && !link.is_removed.load(Acquire));
        let tell = |link: Arc<BrickLink>| format!("{}: {}", link.brick(), link.last_error.lock());
        missing.map(tell).collect::<Vec<_>>().join("; ")
    }

    pub fn has_lockstep_brick(&self) -> bool {
        self.links
            .read()
            .iter()
            .any(|link| link.current.lock().as_ref().is_some_and(|it| it.is_to_lockstep()))
    }

    /// Whether a disconnected brick has refused to authenticate this client.
    pub fn is_refused(&self) -> bool {
        self.all().iter().any(|link| link.is_refused.load(Acquire) && !link.is_removed.load(Acquire))
    }

    /// Records that a brick has connected or disconnected, which starts a new epoch.
    fn note_connection_change(&self, link: &BrickLink) {
        link.changes.fetch_add(1, AcqRel);
        self.epoch.fetch_add(1, AcqRel);
        self.divide_cache();
    }
}

impl Transport for BrickConnections {
    fn call(
        &self,
        brick: usize,
        caller: &Caller<'_>,
        request: &Request<'_>,
        payload: Payload<'_>,
    ) -> oneshot::Receiver<RawReply> {
        self.send(brick, caller, CompoundPurpose::Request(request), payload)
    }

    fn calls(&self) -> u64 {
        self.open_connections().iter().map(|connection| connection.calls()).sum()
    }

    fn with_session(&self, brick: usize, look: &mut dyn FnMut(&mut Session, Duration)) {
        self.current(brick).and_then(|connection| connection.with_session(|session| look(session, uptime())));
    }

    fn call_session(
        &self,
        brick: usize,
        caller: &Caller<'_>,
        purpose: CompoundPurpose<'_>,
    ) -> oneshot::Receiver<RawReply> {
        self.send(brick, caller, purpose, Payload::default())
    }

    fn connection(&self, brick: usize) -> Option<u32> {
        self.link(brick).connection()
    }

    fn is_responsive(&self, brick: usize) -> bool {
        self.link(brick).liveness.peer() == Some(PeerState::Responsive)
    }

    fn retention(&self) -> Duration {
        let links = self.links.read();
        let current = links.iter().filter(|link| !link.is_removed.load(Acquire));
        ping_timeout::retention(
            current.map(|link| link.liveness.ping_timeout_s()).max().unwrap_or_default().into(),
        )
    }

    fn is_local(&self, brick: usize) -> bool {
        self.link(brick).is_local.load(Relaxed)
    }

    fn epoch(&self) -> u64 {
        self.epoch.load(Acquire)
    }

    fn now(&self) -> (u64, u32) {
        let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        (since.as_secs(), since.subsec_nanos())
    }

    fn stamps_changes(&self) -> bool {
        self.times.load(Relaxed) != TimestampMode::None as u8
    }

    fn sleep(&self, duration: Duration) -> oneshot::Receiver<()> {
        self.reactor.after(duration)
    }

    fn spawn(&self, task: Task) {
        self.reactor.spawn(task);
    }

    fn new_gfid(&self) -> Gfid {
        crate::identity::new_gfid()
    }

    fn new_lock_owner(&self) -> u64 {
        self.owners.fetch_add(1, Relaxed)
    }
}
