//! The connections to a volume's bricks. The reactor does their I/O; one thread per brick connects and
//! reconnects.

mod connection;
mod leasing;
mod liveness;
mod report;
mod times;

use std::io;
use std::sync::atomic::Ordering::{AcqRel, Acquire, Relaxed, Release};
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU32, AtomicU64};
use std::sync::{Arc, Mutex, OnceLock, PoisonError, RwLock, Weak};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use futures_channel::oneshot;
use gluster_client::{self as client, Answer, Errand, Port, Session, Task};
use gluster_format::Gfid;
use gluster_format::dict::{Dict, Value};
use gluster_format::fop::Request;
use gluster_format::handshake::{SUBDIRECTORY_KEY, SetVolume, SetVolumeReply};
use gluster_format::lease::{AGREEMENT, Survey};
use gluster_format::program::{FOP, HANDSHAKE, Handshake};
use gluster_format::rpc::Caller;
use gluster_format::volfile::{Volume, boolean};
use gluster_format::xdr::{Reader, Xdr};
use gluster_rpc::caller::{broken, call};
use mount_options::glusterfs::Family;

use crate::management::{brick_port, connect, connect_privileged};
use crate::nodes::held;
use crate::reactor::Reactor;
use connection::Connection;
pub use connection::uptime;
use leasing::Leasing;
use liveness::{Liveness, Peer};
pub use times::Times;

/// How long a graph switch waits for newly added bricks, which `glusterd` announces before they listen.
const BRICK_START: Duration = Duration::from_secs(3);

/// The default delay between attempts to connect to a brick.
const RETRY: Duration = Duration::from_millis(500);

/// The real [`Transport`]: connections to all bricks of a volume, and the reactor that runs tasks and timers.
/// It outlives graph switches, so a brick that stays in the volume keeps its connection and number.
pub struct Links {
    /// The bricks, indexed by transport number. Entries are never removed, so numbers stay valid across graph
    /// switches.
    links: RwLock<Vec<Arc<Link>>>,
    pub reactor: Arc<Reactor>,
    /// Set if connections negotiate leases.
    leasing: OnceLock<Arc<Leasing>>,
    /// The directory to request with `subdir-mount`, which the bricks then present as the root.
    pub subdirectory: OnceLock<String>,
    /// Overrides [`RETRY`], the delay between connection attempts.
    pub retry: OnceLock<Duration>,
    /// A [`TimestampMode`] as a number.
    times: AtomicU8,
    /// The volume's name, sent as `volfile-key`.
    name: String,
    /// The prefix of the `process-uuid` that identifies this process to all bricks.
    identity: String,
    /// The current graph, which is told to reopen files when a brick reconnects.
    above: Mutex<Weak<client::Volume>>,
    /// The epoch: the number of times that any brick has connected or disconnected.
    changes: AtomicU64,
    owners: AtomicU64,
}

/// One brick, and its current connection if there is one.
struct Link {
    /// The brick's `protocol/client` translator.
    volume: Volume,
    liveness: Liveness,
    was_tried: AtomicBool,
    /// The brick is on this machine.
    is_local: AtomicBool,
    /// The reason for the last failure to connect, or the last disconnect.
    why: Mutex<String>,
    /// The brick has left the graph: do not reconnect.
    ends: AtomicBool,
    current: Mutex<Option<Arc<Connection>>>,
    /// The number of connects and disconnects so far. It is odd while connected.
    changes: AtomicU32,
}

impl Link {
    fn connection(&self) -> Option<u32> {
        let changes = self.changes.load(Acquire);
        (changes % 2 == 1).then_some(changes)
    }

    /// The brick's host and path.
    fn place(&self) -> (Option<&str>, Option<&str>) {
        place(&self.volume)
    }

    /// The brick's name in the form `HOST:PATH`.
    fn brick(&self) -> String {
        let (host, path) = self.place();
        format!("{}:{}", host.unwrap_or_default(), path.unwrap_or_default())
    }

    fn end(&self) {
        self.ends.store(true, Release);
        self.liveness.close();
    }
}

fn place(brick: &Volume) -> (Option<&str>, Option<&str>) {
    (brick.get("remote-host"), brick.get("remote-subvolume"))
}

impl Drop for Links {
    fn drop(&mut self) {
        self.reactor.end();
    }
}

impl Links {
    /// Starts the reactor and the liveness monitor for the volume `name`, with no bricks yet.
    ///
    /// # Errors
    /// If a thread or descriptor cannot be created.
    pub fn new(name: &str) -> io::Result<Arc<Self>> {
        let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
        let (context, process) = (uuid::Uuid::new_v4(), std::process::id());
        let links = Arc::new(Self {
            links: RwLock::default(),
            reactor: Reactor::start()?,
            leasing: OnceLock::new(),
            subdirectory: OnceLock::new(),
            retry: OnceLock::new(),
            times: AtomicU8::new(Times::OfChanges as u8),
            name: name.to_owned(),
            identity: format!("CTX_ID:{context}-GRAPH_ID:0-PID:{process}-HOST:{host}-PC_NAME:"),
            above: Mutex::default(),
            changes: AtomicU64::new(0),
            owners: AtomicU64::new(1),
        });
        liveness::monitor(Arc::downgrade(&links))?;
        Ok(links)
    }

    fn link(&self, brick: usize) -> Arc<Link> {
        Arc::clone(&self.links.read().unwrap_or_else(PoisonError::into_inner)[brick])
    }

    fn current(&self, brick: usize) -> Option<Arc<Connection>> {
        held(&self.links.read().unwrap_or_else(PoisonError::into_inner)[brick].current).clone()
    }

    fn connections(&self) -> Vec<Arc<Connection>> {
        self.all().iter().filter_map(|link| held(&link.current).clone()).collect()
    }

    /// The number of calls made on the current connections.
    pub fn calls(&self) -> u64 {
        self.connections().iter().map(|connection| connection.calls()).sum()
    }

    fn send(
        &self,
        brick: usize,
        caller: &Caller<'_>,
        errand: Errand<'_>,
        payload: &[u8],
    ) -> oneshot::Receiver<Answer> {
        let stamped: Option<Caller<'_>> = self.restamp(caller, errand);
        let caller: &Caller<'_> = stamped.as_ref().unwrap_or(caller);
        self.current(brick).map_or_else(|| oneshot::channel().1, |to| to.call(caller, errand, payload))
    }

    fn all(&self) -> Vec<Arc<Link>> {
        self.links.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Starts connecting to those `bricks` that are new, and waits until each has been tried once. Returns
    /// the bricks' transport numbers.
    ///
    /// # Errors
    /// If a thread cannot be started or a socket option cannot be set.
    pub fn connect(self: &Arc<Self>, bricks: &[Volume]) -> io::Result<Vec<usize>> {
        let mut numbers = Vec::with_capacity(bricks.len());
        let (known, begun) = (self.all().len(), Instant::now());
        for brick in bricks {
            let all = self.all();
            let is_known = |link: &Arc<Link>| link.place() == place(brick) && !link.ends.load(Acquire);
            let number = all.iter().position(is_known);
            numbers.push(number.unwrap_or(all.len()));
            if let Some(number) = number {
                all[number].liveness.configure(brick)?;
            } else {
                let link = Arc::new(Link {
                    volume: brick.clone(),
                    liveness: Liveness::default(),
                    was_tried: AtomicBool::new(false),
                    is_local: AtomicBool::new(false),
                    why: Mutex::default(),
                    ends: AtomicBool::new(false),
                    current: Mutex::default(),
                    changes: AtomicU32::new(0),
                });
                link.liveness.configure(brick)?;
                self.links.write().unwrap_or_else(PoisonError::into_inner).push(Arc::clone(&link));
                let links = Arc::clone(self);
                let thread = std::thread::Builder::new().name(format!("brick/{}", all.len()));
                thread.spawn(move || links.keep(&link))?;
            }
        }
        let is_starting = |number| {
            known > 0 && number >= known && self.connection(number).is_none() && begun.elapsed() < BRICK_START
        };
        while numbers.iter().any(|&number| !self.link(number).was_tried.load(Acquire) || is_starting(number))
        {
            std::thread::sleep(Duration::from_millis(1));
        }
        Ok(numbers)
    }

    /// Registers the current graph, for reopening files and for failover decisions.
    pub fn carry(&self, volume: &Arc<client::Volume>) {
        *held(&self.above) = Arc::downgrade(volume);
    }

    /// Permanently closes the connections to all bricks except `bricks`.
    pub fn end_others(&self, bricks: &[usize]) {
        let others = self.all().into_iter().enumerate().filter(|(number, _)| !bricks.contains(number));
        others.for_each(|(_, link)| link.end());
    }

    /// A brick's thread: connects, maintains the connection and reconnects, until the brick leaves the graph.
    fn keep(&self, link: &Link) {
        let mut count = 0;
        while !link.ends.load(Acquire) {
            let connected = self.greet(link, count);
            count += 1;
            let why = match connected {
                Ok(connection) => {
                    *held(&link.current) = Some(Arc::clone(&connection));
                    if link.ends.load(Acquire) {
                        link.end();
                    }
                    self.change(link);
                    link.was_tried.store(true, Release);
                    tracing::info!("connected to {}", link.volume.name);
                    let above = held(&self.above).upgrade();
                    if let Some(volume) = above {
                        self.spawn(Box::pin(async move { volume.reopen().await }));
                    }
                    observe::refresh();
                    let ended = connection.tend(&link.liveness);
                    self.change(link);
                    link.liveness.close();
                    *held(&link.current) = None;
                    // Cancel waiting calls only now, so that their callers see the new epoch.
                    connection.end();
                    ended.to_string()
                }
                Err(why) => why.to_string(),
            };
            let said = std::mem::replace(&mut *held(&link.why), why.clone());
            if why != said && !link.ends.load(Acquire) {
                tracing::warn!("no connection to {}: {why}", link.volume.name);
            }
            link.was_tried.store(true, Release);
            observe::refresh();
            std::thread::sleep(*self.retry.get().unwrap_or(&RETRY));
        }
    }

    /// Lists the disconnected bricks with their last errors, for messages.
    pub fn missing(&self) -> String {
        let missing =
            self.all().into_iter().filter(|link| link.connection().is_none() && !link.ends.load(Acquire));
        let tell = |link: Arc<Link>| format!("{}: {}", link.brick(), held(&link.why));
        missing.map(tell).collect::<Vec<_>>().join("; ")
    }

    /// Whether a disconnected brick has refused to authenticate this client.
    pub fn is_refused(&self) -> bool {
        self.missing().contains("Authentication failed")
    }

    /// Records that a brick has connected or disconnected, which starts a new epoch.
    fn change(&self, link: &Link) {
        link.changes.fetch_add(1, AcqRel);
        self.changes.fetch_add(1, AcqRel);
        self.share_out();
    }

    /// Connects to a brick and performs the SETVOLUME handshake.
    fn greet(&self, link: &Link, count: u32) -> io::Result<Arc<Connection>> {
        let get = |key: &str| link.volume.get(key).unwrap_or_default();
        let (host, path) = (get("remote-host"), get("remote-subvolume"));
        let family: Option<Family> = Family::named(get("transport.address-family"));
        let port = match get("remote-port").parse() {
            Ok(port) => port,
            Err(_) => brick_port(host, path, family)?,
        };
        let mut stream = match boolean(get("client-bind-insecure")) {
            Some(false) => connect_privileged(host, port, family)?,
            _ => connect(host, port, family)?,
        };
        let peer = stream.peer_addr()?.ip();
        link.is_local.store(peer.is_loopback() || peer == stream.local_addr()?.ip(), Relaxed);
        let identity = format!("{}{}-RECON_NO:-{count}", self.identity, link.volume.name);
        let mut dict = Dict::from_iter(
            [
                ("process-uuid", Value::text(identity)),
                ("process-name", Value::text("fuse")),
                ("volfile-key", Value::text(&self.name)),
                ("fops-version", Value::Int(i64::from(FOP.0))),
                ("clnt-lk-version", Value::Int(1)),
                ("client-version", Value::text("10.3")),
                ("opversion", Value::Int(100_000)),
            ]
            .map(|(key, value)| (key.as_bytes().to_vec(), value)),
        );
        crate::identity::introduce(&mut dict);
        // The translator's options name the brick, and in a trusted volfile carry the pool's user name and
        // password.
        for (key, value) in &link.volume.options {
            dict.set(key.clone().into_bytes(), Value::text(value));
        }
        if let Some(path) = self.subdirectory.get() {
            dict.set(SUBDIRECTORY_KEY.as_bytes(), Value::text(path));
        }
        if self.leasing.get().is_some() {
            dict.set(AGREEMENT.as_bytes(), Value::Int(1));
        }
        let mut arguments = Vec::new();
        SetVolume { dict: dict.serialize().into() }.write(&mut arguments);
        let answer =
            call(&mut stream, 1, (HANDSHAKE.0, HANDSHAKE.1, Handshake::SetVolume as u32), &arguments)?;
        let reply = SetVolumeReply::read(&mut Reader::new(&answer)).map_err(broken)?;
        let said = Dict::deserialize(&reply.dict).map_err(broken)?;
        if reply.result < 0 {
            let why = String::from_utf8_lossy(said.text("ERROR").unwrap_or(b"no reason")).into_owned();
            return Err(io::Error::new(io::ErrorKind::PermissionDenied, format!("the brick refused this client: {why}")));
        }
        link.liveness.attach(&stream)?;
        Connection::start(
            stream,
            &self.reactor,
            self.leasing.get().filter(|_| said.contains(AGREEMENT)).cloned(),
        )
    }
}

impl Port for Links {
    fn call(
        &self,
        brick: usize,
        caller: &Caller<'_>,
        request: &Request<'_>,
        payload: &[u8],
    ) -> oneshot::Receiver<Answer> {
        self.send(brick, caller, Errand::Request(request), payload)
    }

    fn with_session(&self, brick: usize, look: &mut dyn FnMut(&mut Session, Duration)) {
        self.current(brick).and_then(|connection| connection.with_session(|session| look(session, uptime())));
    }

    fn survey(&self, brick: usize, caller: &Caller<'_>, survey: &Survey) -> oneshot::Receiver<Answer> {
        self.send(brick, caller, Errand::Survey(survey), &[])
    }

    fn connection(&self, brick: usize) -> Option<u32> {
        self.link(brick).connection()
    }

    fn is_responsive(&self, brick: usize) -> bool {
        self.link(brick).liveness.peer() == Some(Peer::Responsive)
    }

    fn is_local(&self, brick: usize) -> bool {
        self.link(brick).is_local.load(Relaxed)
    }

    fn epoch(&self) -> u64 {
        self.changes.load(Acquire)
    }

    fn now(&self) -> (u64, u32) {
        let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        (since.as_secs(), since.subsec_nanos())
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

    fn new_owner(&self) -> u64 {
        self.owners.fetch_add(1, Relaxed)
    }
}
